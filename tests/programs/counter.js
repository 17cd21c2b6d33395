// The counter of README.md with etcd3, which uses grpc-js.
const { setTimeout: sleep } = require('node:timers/promises');
const { Etcd3 } = require('etcd3');

const KEY = '/counter';

async function main() {
  const client = new Etcd3({
    hosts: process.argv[2].split(','),
    defaultCallOptions: call => (call.isStream ? {} : { deadline: Date.now() + 1000 }),
  });
  let [seen, count] = [0, 0];
  const watcher = await client.watch().key(KEY).create();
  watcher.on('put', kv => (seen = Number(kv.value)));
  await client.put(KEY).value(0);
  console.log('watching');

  for (let increments = 0; increments < 30; ) {
    await sleep(200);
    try {
      count = (await client.get(KEY).number()) + 1;
      const put = client.put(KEY).value(count);
      const { succeeded } = await client.if(KEY, 'Value', '==', `${count - 1}`).then(put).commit();
      increments += Number(succeeded);
    } catch (error) {
      console.log(error.message);
    }
  }
  while (seen < count) await sleep(100);
  await watcher.cancel();
  client.close();
  console.log('counted to', count);
}

main();
