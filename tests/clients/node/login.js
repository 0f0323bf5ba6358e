// The `login` program of the JavaScript libraries; see ../security/login.py.
'use strict'

const { readFileSync } = require('node:fs')
const readline = require('node:readline')
const { setTimeout: sleep } = require('node:timers/promises')

function kafkajs({ bootstrap, topic, ca, certificate, mechanism, user, password }) {
  const { Kafka, logLevel } = require('kafkajs')
  const pem = certificate ? readFileSync(certificate) : undefined
  const oauthBearerProvider = async () => ({ value: password })
  const kafka = new Kafka({
    brokers: [bootstrap],
    logLevel: logLevel.NOTHING,
    connectionTimeout: 10_000,
    reauthenticationThreshold: 500,
    ssl: ca ? { ca: readFileSync(ca), key: pem, cert: pem } : undefined,
    sasl: mechanism ? { mechanism, username: user, password, oauthBearerProvider } : undefined,
  })
  return [kafka.producer(), kafka.consumer({ groupId: topic, maxWaitTimeInMs: 100 }), { topic, fromBeginning: true }]
}

function confluent({ librdkafka, topic, mechanism, user, password }, fail) {
  const { Kafka, logLevel } = require('@confluentinc/kafka-javascript').KafkaJS
  const config = JSON.parse(librdkafka)
  if (mechanism === 'OAUTHBEARER') {
    config.oauthbearer_token_refresh_cb = async () => ({ tokenValue: password, principal: user, lifetime: Date.now() + 600_000 })
  }
  // The library reports a failed login only to its logger, and keeps retrying.
  const error = message => /Authentication failed/.test(message) && fail(new Error(message))
  const logger = { error, warn() {}, info() {}, debug() {}, setLogLevel() {}, namespace: () => logger }
  const kafka = new Kafka({ ...config, kafkaJS: { brokers: [], logger, logLevel: logLevel.ERROR } })
  return [kafka.producer(), kafka.consumer({ kafkaJS: { groupId: topic, fromBeginning: true } }), { topic }]
}

async function roundTrip(login, fail) {
  const [producer, consumer, subscription] = (process.argv[2] === 'kafkajs' ? kafkajs : confluent)(login, fail)
  await producer.connect()
  for (let sent = 0; sent < Number(login.records); sent++) {
    await producer.send({ topic: login.topic, messages: [{ value: login.topic }] })
    await sleep(100)
  }
  await producer.disconnect()
  await consumer.connect()
  await consumer.subscribe(subscription)
  const { message } = await new Promise(resolve => consumer.run({ eachMessage: async record => resolve(record) }))
  await consumer.disconnect()
  return `read ${message.value}`
}

readline.createInterface({ input: process.stdin }).on('line', line => {
  const login = Object.fromEntries(new URLSearchParams(line))
  new Promise((resolve, reject) => roundTrip(login, reject).then(resolve, reject))
    .catch(error => `error ${JSON.stringify(error.message)}`)
    .then(console.log)
})
