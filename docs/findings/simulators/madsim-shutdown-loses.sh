#!/usr/bin/env bash
# madsim 0.2.34: what is written to a TCP stream before an orderly shutdown never arrives.
#
# Expected: `write_all` and `shutdown` deliver all bytes and then the end of the stream. In tokio's
# `AsyncWrite` a shutdown includes a flush.
# Instead: the simulated stream sends only when it is flushed, and its shutdown does nothing. Both
# calls succeed, and the other side reads a stream that ends in good order without those bytes.
# Why it matters: the last answer of a server or the end of a snapshot is missing on a network
# without faults, in a way that real TCP never shows.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

RUSTFLAGS='--cfg madsim' rust_program 'madsim = "=0.2.34"' \
    'tokio = { version = "1", features = ["io-util"] }' <<'END'
use madsim::net::{TcpListener, TcpStream};
use madsim::runtime::{Handle, Runtime};
use std::{io, time::Duration};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

async fn send() -> io::Result<()> {
    let listener = TcpListener::bind("10.0.0.1:2380").await?;
    let (mut stream, _) = listener.accept().await?;
    stream.write_all(b"header").await?;
    stream.flush().await?;
    stream.write_all(b" snapshot").await?;
    stream.shutdown().await
}

async fn receive() -> io::Result<String> {
    let mut text = String::new();
    TcpStream::connect("10.0.0.1:2380").await?.read_to_string(&mut text).await?;
    Ok(text)
}

fn main() {
    Runtime::with_seed_and_config(7, Default::default()).block_on(async {
        let handle = Handle::current();
        let node = |address: &str| handle.create_node().ip(address.parse().unwrap()).build();
        let sent = node("10.0.0.1").spawn(send());
        madsim::time::sleep(Duration::from_secs(1)).await;
        let received = node("10.0.0.2").spawn(receive());
        println!("sent \"header snapshot\": {:?}", sent.await.unwrap());
        println!("read to the end: {:?}", received.await.unwrap());
    });
}
END

shows "$program" <<'END'
sent "header snapshot": Ok(())
read to the end: Ok("header")
END
