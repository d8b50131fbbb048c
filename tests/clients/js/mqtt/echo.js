// Publishes every payload of `in` to `out` at QoS 2, with a stored session: `node echo.js PORT`.
'use strict'
const mqtt = require('mqtt')

const client = mqtt.connect(`mqtt://127.0.0.1:${process.argv[2]}`, {
  protocolVersion: 5,
  clientId: 'echo',
  clean: false,
  properties: { sessionExpiryInterval: 3600 },
  reconnectPeriod: 100,
  resubscribe: false,
})
client.once('connect', () => client.subscribe('in', { qos: 2 }))
client.on('connect', () => client.stream.setNoDelay(true))
client.on('message', (_topic, payload) => client.publish('out', payload, { qos: 2 }))
client.on('error', error => console.error(error.message))
