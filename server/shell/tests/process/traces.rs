//! The spans that `detcd` and a real etcd export to a trace collector.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Response};
use scripts::peers;
use tokio::net::TcpListener;
use tokio::runtime::Builder;
use tokio::time::timeout;

use crate::support::grpc::Client;
use crate::support::member::{Cluster, Scratch, detcd};

const TIMEOUT: Duration = Duration::from_secs(60);

const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

/// Acts as a collector and receives one export request.
async fn collect(listener: TcpListener) -> Vec<u8> {
    let (socket, _) = listener.accept().await.expect("somebody calls");
    let mut connection = h2::server::handshake(socket).await.expect("it speaks HTTP/2");
    let (request, mut respond) =
        connection.accept().await.expect("it asks").expect("it keeps the rules");
    assert_eq!(request.uri().path(), EXPORT);
    // The connection must be polled meanwhile.
    tokio::spawn(async move { while connection.accept().await.is_some() {} });
    let mut body = request.into_body();
    let mut message = Vec::new();
    while let Some(data) = body.data().await {
        let data = data.expect("it comes whole");
        let _ = body.flow_control().release_capacity(data.len());
        message.extend_from_slice(&data);
    }
    let head = Response::builder().header("content-type", "application/grpc").body(());
    let mut answer = respond.send_response(head.expect("it is legal"), false).expect("it listens");
    answer.send_data(Bytes::from_static(&[0; 5]), false).expect("it listens");
    let status = [("grpc-status".parse().expect("a name"), "0".parse().expect("a value"))];
    answer.send_trailers(HeaderMap::from_iter(status)).expect("it listens");
    message
}

fn exported(program: &Path) -> Vec<u8> {
    let scratch = Scratch::new("traces");
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.expect("a thread can be started");
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).expect("a port is free");
    let address = listener.local_addr().expect("it has one");
    let collected = runtime.spawn(collect(listener));
    let mut cluster = Cluster::new(&scratch, &["n1"]);
    let prefix = if peers::minor() == "3.5" { "experimental-" } else { "" };
    cluster.flags = vec![
        format!("--{prefix}enable-distributed-tracing"),
        format!("--{prefix}distributed-tracing-address={address}"),
        format!("--{prefix}distributed-tracing-service-name=of-a-test"),
    ];
    let mut member = cluster.start(0, program);
    member.wait_until_ready();
    let client = Client::connect(member.client_port);
    for (flags, method) in [("00", "Range"), ("01", "Put")] {
        let parent = format!("00-{}-{}-{flags}", "7a".repeat(16), "7b".repeat(8));
        let call = format!("traceparent={parent} /etcdserverpb.KV/{method} {{\"key\":\"YQ==\"}}");
        assert!(client.call(&call).ends_with("grpc-status=0"));
    }
    let collected = runtime.block_on(async { timeout(TIMEOUT, collected).await });
    collected.expect("it is told").expect("nothing went wrong")
}

#[test]
fn sampled_calls_are_exported_to_the_collector() {
    for program in [detcd()].into_iter().chain(peers::compared()) {
        let exported = exported(&program);
        let has = |part: &[u8]| exported.windows(part.len()).any(|window| window == part);
        assert!(has(b"etcdserverpb.KV/Put") && !has(b"etcdserverpb.KV/Range"));
        assert!(has(&[b'z'; 16]) && has(&[b'{'; 8]) && has(b"of-a-test"));
        // These are the names of 3.6; 3.7 does not have them.
        if program == detcd() || peers::minor() != "3.7" {
            assert!(has(b"net.sock.peer.addr") && has(b"net.sock.peer.port"), "{program:?}");
        }
    }
}
