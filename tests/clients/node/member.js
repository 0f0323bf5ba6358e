// The `member` program of the JavaScript libraries; see ../moves/group.py.
'use strict'

const { text } = require('node:stream/consumers')
const { setTimeout: sleep } = require('node:timers/promises')

const [client, , name] = process.argv.slice(2)
const library = require(`./${client}/library.js`)
const { MEMBER, PROTOCOL, COMMITS, STATIC } = process.env
const INTERVAL = 100
const released = text(process.stdin)

function join(each) {
  const config = { autoCommit: COMMITS === 'auto' }
  if (client === 'kafkajs') {
    const retry = { retries: 1000, initialRetryTime: INTERVAL, maxRetryTime: INTERVAL }
    return library.consumer(name, [name], each, { ...config, retry })
  }
  const own = { 'client.id': MEMBER, 'auto.commit.interval.ms': 500 }
  if (STATIC) own['group.instance.id'] = MEMBER
  if (PROTOCOL === 'consumer') own['group.protocol'] = 'consumer'
  else config.partitionAssigners = [library.strategies[PROTOCOL === 'eager' ? 'range' : 'cooperative-sticky']]
  return library.consumer(name, [name], each, config, own)
}

async function main() {
  const producer = COMMITS === 'transaction' && library.transactionalProducer(`${name}-${MEMBER}`)
  if (producer) await producer.connect()

  async function commitInTransaction(consumer, value, position) {
    const transaction = await producer.transaction()
    try {
      await transaction.send({ topic: `${name}-out`, messages: [{ value }] })
      const topics = [{ topic: name, partitions: [position] }]
      await transaction.sendOffsets({ ...library.offsetOwner(name, consumer), topics })
      await transaction.commit()
    } catch (error) {
      await transaction.abort()
      throw error
    }
  }

  const joined = join(async ({ offset, value }, partition) => {
    console.log(`${MEMBER} ${partition} ${offset}`)
    const consumer = await joined
    if (`${value}` === 'poison') {
      // Both libraries deliver a record again if its handler throws.
      await sleep(INTERVAL)
      throw new Error('poison')
    }
    if (`${value}` === 'slow') await released
    const position = { partition, offset: `${Number(offset) + 1}` }
    try {
      if (COMMITS === 'sync') await consumer.commitOffsets([{ topic: name, ...position }])
      if (producer) await commitInTransaction(consumer, value, position)
    } catch (error) {
      console.log(`${MEMBER} error ${error.message}`)
    }
  })
  await joined
}

main()
