//! The shortest test, with which the guide begins.

use etcd_client::{Channel, Client};

use crate::library::{Failure, Test};

#[test]
fn a_write_survives_its_leader() -> Result<(), Failure> {
    Test::new("cluster n1 n2 n3\nstart all\nrun 20s\ncheck all").run(|sim, cluster| {
        let cluster = cluster.clone();
        sim.client("app", async move {
            let mut etcd = Client::from_channel(Channel::Custom(cluster.channel()), None).await?;
            etcd.put("key", "value", None).await?;
            cluster.inject("kill leader")?;
            let found = loop {
                if let Ok(found) = etcd.get("key", None).await {
                    break found;
                }
            };
            assert_eq!(found.kvs()[0].value(), b"value");
            Ok(())
        });
    })
}
