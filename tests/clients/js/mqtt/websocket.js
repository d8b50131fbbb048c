// The mqtt package over WebSocket: `node websocket.js WS_HOST:PORT TCP_HOST:PORT`. On failure, exits with code 1.
'use strict'
const assert = require('assert')
const { on } = require('events')
const mqtt = require('mqtt')

const [websocket, tcp] = [`ws://${process.argv[2]}/mqtt`, `mqtt://${process.argv[3]}`]

async function exchange(version, from, to) {
  const [publisher, reader] = await Promise.all(
    [from, to].map(url => mqtt.connectAsync(url, { reconnectPeriod: 0, ...version })))
  const messages = on(reader, 'message')
  await reader.subscribeAsync('sizes', { qos: 2 })
  for (const qos of [0, 1, 2]) {
    // These sizes need each of the three forms of a frame's length.
    const sent = [0, 10, 200, 70_000, 2_000_000].map(size => Buffer.alloc(size, `${qos}abcdef`))
    await Promise.all(sent.map(payload => publisher.publishAsync('sizes', payload, { qos })))
    for (const payload of sent) {
      const [, got, packet] = (await messages.next()).value
      assert.ok(got.equals(payload) && packet.qos === qos, `${payload.length} bytes at QoS ${qos}`)
    }
  }
  await Promise.all([reader.endAsync(), publisher.endAsync()])
}

async function main() {
  for (const version of [{ protocolVersion: 3, protocolId: 'MQIsdp' }, { protocolVersion: 4 }, { protocolVersion: 5 }]) {
    await exchange(version, websocket, tcp)
    await exchange(version, tcp, websocket)
  }
}

// Node exits by itself when every connection is closed, even if the test still waits for a message.
process.exitCode = 1
main().then(
  () => process.exit(0),
  error => {
    console.error(`${error.name}: ${error.message}`)
    process.exit(1)
  },
)
