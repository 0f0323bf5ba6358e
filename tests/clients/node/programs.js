// The `read` and `copy` programs of the JavaScript libraries; see ../exactly_once/program.py.
'use strict'

const readline = require('node:readline')

const [client, program, argument] = process.argv.slice(2)
const library = require(`./${client}/library.js`)
const PARTITIONS = [0, 1, 2]
const CONSUMER = { readUncommitted: false, autoCommit: false, sessionTimeout: 6000 }

function fail(error) {
  console.log(`error ${error.type} ${error.message}`)
  process.exit(1)
}

async function read(topic) {
  const show = ({ offset, key, value }, partition) => console.log(`${partition} ${offset} ${key} ${value ?? 'NULL'}`)
  await library.consumer(`${client}-read-${process.pid}`, [topic], show, CONSUMER)
}

async function copy(name) {
  const decisions = readline.createInterface({ input: process.stdin })[Symbol.asyncIterator]()
  const producer = library.transactionalProducer(name)
  await producer.connect()

  async function transform({ key, value, offset }, partition, topic) {
    const messages = PARTITIONS.map(target => ({ partition: target, key, value: `${value}`.toUpperCase() }))
    const topics = [{ topic, partitions: [{ partition, offset: `${Number(offset) + 1}` }] }]
    for (;;) {
      const transaction = await producer.transaction()
      await transaction.send({ topic: `${name}-out`, messages })
      await transaction.sendOffsets({ ...library.offsetOwner(name, await consumer), topics })
      console.log(`open ${key}`)
      if ((await decisions.next()).value === 'commit') return transaction.commit()
      await transaction.abort()
    }
  }

  const consumer = library.consumer(name, [`${name}-in`], (...record) => transform(...record).catch(fail), CONSUMER)
  await consumer
}

const programs = { read, copy }
programs[program](argument).catch(fail)
