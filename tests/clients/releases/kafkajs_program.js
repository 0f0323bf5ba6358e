// The program of KafkaJS; see __main__.py.
'use strict'

const { Kafka, logLevel } = require('kafkajs')

async function main(topic) {
  const kafka = new Kafka({ brokers: process.env.BOOTSTRAP.split(','), logLevel: logLevel.NOTHING })
  const admin = kafka.admin()
  const plain = kafka.producer()
  const transactional = kafka.producer({ transactionalId: topic, idempotent: true, maxInFlightRequests: 1 })
  const consumer = kafka.consumer({ groupId: topic, maxWaitTimeInMs: 200 })
  const clients = [admin, plain, transactional, consumer]
  for (const client of clients) await client.connect()

  // Its wait for leaders fails if a broker does not know the topic yet, also on Kafka.
  await admin.createTopics({ waitForLeaders: false, topics: [{ topic, numPartitions: 1, replicationFactor: 3 }] })
  await plain.send({ topic, messages: [{ value: 'first' }] })
  for (const value of ['aborted', 'last']) {
    const transaction = await transactional.transaction()
    await transaction.send({ topic, messages: [{ value }] })
    await (value === 'last' ? transaction.commit() : transaction.abort())
  }

  await consumer.subscribe({ topic, fromBeginning: true })
  const last = await new Promise(resolve => {
    const eachMessage = async ({ message }) => {
      console.log(`${message.value}`)
      if (`${message.value}` === 'last') resolve(Number(message.offset))
    }
    consumer.run({ autoCommit: false, eachMessage })
  })
  await consumer.commitOffsets([{ topic, partition: 0, offset: `${last + 1}` }])
  for (const client of clients) await client.disconnect()
}

main(process.argv[2])
