//! A third-party gRPC client for etcd's API: tonic, over a cluster's channel.

use detcd::proto::etcdserverpb as pb;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::tokio_stream::Stream;
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;

use crate::library::{Channel, ChannelOptions, Cluster};

#[derive(Clone)]
pub struct Client(Grpc<Channel>);

impl Client {
    /// A client of any member.
    pub fn new(cluster: &Cluster) -> Client {
        Client(Grpc::new(cluster.channel()))
    }

    /// A client of one member.
    pub fn of(cluster: &Cluster, member: &str) -> Client {
        let members = vec![member.to_owned()];
        Client(Grpc::new(cluster.channel_with(ChannelOptions { members, ..Default::default() })))
    }

    async fn ready(&mut self) -> Result<(), Status> {
        self.0.ready().await.map_err(|error| Status::unavailable(error.to_string()))
    }

    async fn call<Q, A>(&mut self, path: &'static str, request: Q) -> Result<A, Status>
    where
        Q: prost::Message + 'static,
        A: prost::Message + Default + 'static,
    {
        self.ready().await?;
        let path = PathAndQuery::from_static(path);
        let codec = ProstCodec::<Q, A>::default();
        self.0.unary(Request::new(request), path, codec).await.map(Response::into_inner)
    }

    pub async fn put(&mut self, key: &str, value: &str) -> Result<i64, Status> {
        let key = key.to_owned().into();
        let value = value.to_owned().into();
        let request = pb::PutRequest { key, value, ..pb::PutRequest::default() };
        let answer: pb::PutResponse = self.call("/etcdserverpb.KV/Put", request).await?;
        Ok(answer.header.unwrap_or_default().revision)
    }

    pub async fn get(&mut self, key: &str) -> Result<Option<String>, Status> {
        let request = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
        let answer: pb::RangeResponse = self.call("/etcdserverpb.KV/Range", request).await?;
        let value = answer.kvs.first().map(|kv| String::from_utf8_lossy(&kv.value).into_owned());
        Ok(value)
    }

    /// Whether this member is the leader.
    pub async fn leads(&mut self) -> Result<bool, Status> {
        let path = "/etcdserverpb.Maintenance/Status";
        let answer: pb::StatusResponse = self.call(path, pb::StatusRequest {}).await?;
        Ok(answer.leader == answer.header.unwrap_or_default().member_id)
    }

    /// Opens a watch stream that sends these requests.
    pub async fn watch(
        &mut self,
        requests: impl Stream<Item = pb::WatchRequest> + Send + 'static,
    ) -> Result<Streaming<pb::WatchResponse>, Status> {
        self.ready().await?;
        let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        let codec = ProstCodec::<pb::WatchRequest, pb::WatchResponse>::default();
        self.0.streaming(Request::new(requests), path, codec).await.map(Response::into_inner)
    }
}
