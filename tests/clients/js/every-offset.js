// Reads partition 0 from every offset up to LAST and prints a line of `offset:key=value` for each start offset.
//   node every-offset.js BOOTSTRAP TOPIC LAST ISOLATION_LEVEL,FETCH_BYTES...
// cases/compaction.py checks the output.
'use strict'
const { fresh, World } = require('./world')

const LIMIT_MS = 30000

async function read(world, topic, last, isolation, fetchBytes) {
  const consumer = world.kafka.consumer({
    groupId: fresh('reader'), readUncommitted: isolation === 'read_uncommitted',
    maxBytesPerPartition: Number(fetchBytes), maxWaitTimeInMs: 5,
  })
  await consumer.connect()
  await consumer.subscribe({ topics: [topic], fromBeginning: true })
  let start = 0
  let records = []
  await new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject(new Error(
      `${isolation}, fetches of ${fetchBytes} bytes: stuck from offset ${start} after [${records}]`)), LIMIT_MS)
    const eachMessage = async ({ message: { offset, key, value } }) => {
      records.push(`${offset}:${key}=${value}`)
      if (Number(offset) < last) return
      console.log(records.join(' '))
      records = []
      timer.refresh()
      if (++start <= last) return consumer.seek({ topic, partition: 0, offset: String(start) })
      clearTimeout(timer)
      resolve()
    }
    consumer.run({ autoCommit: false, eachMessage }).catch(reject)
  })
  await consumer.disconnect()
}

async function main() {
  const [bootstrap, topic, last, ...variants] = process.argv.slice(2)
  for (const variant of variants) await read(new World(bootstrap), topic, Number(last), ...variant.split(','))
}

main().catch(error => {
  console.error(`${error.name}: ${error.message}`)
  process.exit(1)
})
