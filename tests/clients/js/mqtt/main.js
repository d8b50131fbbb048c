// Tests of the mqtt package: `node main.js CLAIM HOST:PORT HOST:PORT`. On failure, exits with code 1.
'use strict'
const assert = require('assert')
const { on } = require('events')
const mqtt = require('mqtt')

const [name, ...addresses] = process.argv.slice(2)
const claims = {}
const claim = (name, run) => { claims[name] = run }
const event = (client, name) => new Promise(resolve => client.once(name, resolve))

// Connects to the two addresses in turn. `client.take(count)` returns the next PUBLISH packets.
async function connect(options = {}) {
  addresses.reverse()
  const client = await mqtt.connectAsync(`mqtt://${addresses[0]}`, { protocolVersion: 5, reconnectPeriod: 0, ...options })
  client.stream.setNoDelay(true)
  const messages = on(client, 'message')
  client.take = async count => {
    const packets = []
    while (packets.length < count) {
      const [topic, , packet] = (await messages.next()).value
      packets.push({ ...packet, topic, text: packet.payload.toString() })
    }
    return packets
  }
  return client
}

claim('every_version_and_qos_delivers_in_order', async () => {
  for (const version of [{ protocolVersion: 3, protocolId: 'MQIsdp' }, { protocolVersion: 4 }, {}]) {
    const [reader, publisher] = [await connect(version), await connect(version)]
    await reader.subscribeAsync('order/+', { qos: 2 })
    for (const qos of [0, 1, 2]) {
      const sent = Array.from({ length: 300 }, (_, number) => [`order/${qos}`, `${number}`, qos])
      await Promise.all(sent.map(([topic, text]) => publisher.publishAsync(topic, text, { qos })))
      assert.deepStrictEqual((await reader.take(300)).map(one => [one.topic, one.text, one.qos]), sent)
    }
    await Promise.all([reader.endAsync(), publisher.endAsync()])
  }
})

claim('topic_aliases_work_in_both_directions', async () => {
  const reader = await connect({ properties: { topicAliasMaximum: 5 } })
  const publisher = await connect({ autoAssignTopicAlias: true })
  await reader.subscribeAsync('alias/#', { qos: 1 })
  // More topics than either side has aliases, each twice in a row.
  const topics = Array.from({ length: 400 }, (_, number) => `alias/${(number >> 1) % 80}`)
  await Promise.all(topics.map(topic => publisher.publishAsync(topic, topic, { qos: 1 })))
  const got = await reader.take(topics.length)
  assert.deepStrictEqual(got.map(one => [one.topic, one.text]), topics.map(topic => [topic, topic]))
  assert.ok(got.some(one => one.properties?.topicAlias), 'the broker used no alias')
})

claim('a_retained_request_keeps_its_properties', async () => {
  const properties = {
    payloadFormatIndicator: true,
    contentType: 'application/json',
    responseTopic: 'reply/1',
    correlationData: Buffer.from([0, 255, 1]),
    userProperties: { twice: ['1', '2'], once: 'ü' },
  }
  await (await connect()).publishAsync('request', '{}', { qos: 2, retain: true, properties })
  const reader = await connect()
  await reader.subscribeAsync('request', { qos: 1, properties: { subscriptionIdentifier: 77 } })
  const [got] = await reader.take(1)
  assert.deepStrictEqual([got.text, got.qos, got.retain], ['{}', 1, true])
  assert.deepStrictEqual({ ...got.properties, userProperties: { ...got.properties.userProperties } },
    { ...properties, subscriptionIdentifier: 77 })
})

claim('a_takeover_is_reported_and_publishes_the_will', async () => {
  const reader = await connect()
  await reader.subscribeAsync('will', { qos: 1 })
  const first = await connect({ clientId: 'device', will: { topic: 'will', payload: 'gone', qos: 1 } })
  const disconnect = event(first, 'disconnect')
  await connect({ clientId: 'device' })
  assert.strictEqual((await disconnect).reasonCode, 0x8e)
  assert.strictEqual((await reader.take(1))[0].text, 'gone')
})

claim('rejections_carry_their_reason_codes', async () => {
  await assert.rejects(connect({ protocolVersion: 4, clientId: 'x'.repeat(8193) }), { code: 2 })
  const client = await connect()
  for (const qos of [1, 2]) await assert.rejects(client.publishAsync('$SYS/x', 'x', { qos }), { code: 0x87 })
  await client.publishAsync('allowed', 'x', { qos: 2 })
})

claim('pings_keep_an_idle_connection_open', async () => {
  const client = await connect({ keepalive: 3 })
  for (let count = 0; count < 2; count++) assert.strictEqual((await event(client, 'packetreceive')).cmd, 'pingresp')
  await client.publishAsync('still/connected', 'x', { qos: 1 })
})

// Node exits by itself when every connection is closed, even if the test still waits for a message.
process.exitCode = 1
claims[name]().then(
  () => process.exit(0),
  error => {
    console.error(`${error.name}: ${error.message}`)
    process.exit(1)
  },
)
