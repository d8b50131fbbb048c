// Reads a JSON list of logins (see cases/security/logins.py), tries them with kafkajs, and prints the outcomes.
'use strict'
const assert = require('assert')
const fs = require('fs')
const { Kafka, logLevel, Partitioners } = require('kafkajs')

function client({ mechanism, is_valid: isValid, secret, bootstrap, ca, user }) {
  const settings = {
    brokers: [bootstrap], ssl: { ca: fs.readFileSync(ca) }, logLevel: logLevel.NOTHING,
    connectionTimeout: 30000, authenticationTimeout: 30000, retry: { retries: isValid ? 10 : 0 },
  }
  if (mechanism === 'certificate') {
    settings.ssl.cert = settings.ssl.key = fs.readFileSync(secret)
  } else if (mechanism === 'OAUTHBEARER') {
    settings.sasl = { mechanism, oauthBearerProvider: async () => ({ value: secret }) }
  } else {
    settings.sasl = { mechanism, username: user, password: secret }
  }
  return new Kafka(settings)
}

async function roundTrip(login) {
  const { topic, partitions } = login
  const kafka = client(login)
  const values = Array.from({ length: partitions }, (_, partition) => `${partition}`)
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner })
  await producer.connect()
  await producer.send({ topic, messages: values.map((value, partition) => ({ value, partition })) })
  const consumer = kafka.consumer({ groupId: topic, maxWaitTimeInMs: 100 })
  await consumer.subscribe({ topic, fromBeginning: true })
  const read = []
  await new Promise((resolve, reject) => {
    const eachMessage = async ({ message }) => read.push(`${message.value}`) === partitions && resolve()
    consumer.run({ eachMessage }).catch(reject)
  })
  assert.deepStrictEqual(read.sort(), values)
}

const outcomes = JSON.parse(fs.readFileSync(0)).map(login =>
  roundTrip(login).then(() => 'ok', error => `${error.name}: ${error.message}`))
Promise.all(outcomes).then(all => process.stdout.write(JSON.stringify(all), () => process.exit(0)))
