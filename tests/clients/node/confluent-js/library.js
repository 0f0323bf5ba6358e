// Confluent's client for Node, which is librdkafka, as ../checks.js needs it.
'use strict'

const { promisify } = require('node:util')
const { AdminClient, CODES, KafkaJS } = require('@confluentinc/kafka-javascript')

const { ConsumerGroupStates, Kafka, logLevel, PartitionAssigners } = KafkaJS
const kafka = new Kafka({ kafkaJS: { brokers: process.env.BOOTSTRAP.split(','), logLevel: logLevel.NOTHING } })
const admin = kafka.admin()
const CODECS = ['none', 'gzip', 'snappy', 'lz4', 'zstd']
// librdkafka has names of its own.
const ERRORS = { ERR_TOPIC_EXCEPTION: 'INVALID_TOPIC_EXCEPTION', ERR_MSG_SIZE_TOO_LARGE: 'MESSAGE_TOO_LARGE', ERR_UNKNOWN_TOPIC_OR_PART: 'UNKNOWN_TOPIC_OR_PARTITION' }

module.exports = {
  admin,
  // What other clients send as null comes as an empty header.
  readsNull: false,
  // It sends an empty value as null.
  emptyValue: null,
  strategies: { range: PartitionAssigners.range, 'cooperative-sticky': PartitionAssigners.cooperativeSticky },

  async prepare() {},

  /** An idempotent one; the broker says what is too large, not librdkafka. */
  async producer(compression = 0) {
    const config = { 'compression.codec': CODECS[compression], 'message.max.bytes': 10_000_000, 'linger.ms': 0 }
    const producer = kafka.producer({ kafkaJS: { idempotent: true }, ...config })
    await producer.connect()
    return { send: (topic, messages) => producer.send({ topic, messages }), disconnect: () => producer.disconnect() }
  },

  transactionalProducer: transactionalId => kafka.producer({ kafkaJS: { transactionalId, idempotent: true } }),

  /** How `sendOffsets` names the group. */
  offsetOwner: (groupId, consumer) => ({ consumer }),

  /** A member that gives each message to `each`; `own` is configuration by librdkafka's names. */
  async consumer(groupId, topics, each, config, own) {
    // With KIP-848, the broker sets the interval.
    const heartbeat = own?.['group.protocol'] === 'consumer' ? {} : { heartbeatInterval: 500 }
    const consumer = kafka.consumer({ kafkaJS: { groupId, ...heartbeat, maxWaitTimeInMs: 200, fromBeginning: true, ...config }, ...own })
    await consumer.connect()
    await consumer.subscribe({ topics })
    await consumer.run({ eachMessage: async ({ topic, partition, message }) => each(message, partition, topic) })
    return consumer
  },

  /** Only the library's older interface can do that; neither knows configs. */
  async grow(topic, count) {
    const older = AdminClient.create({ 'bootstrap.servers': process.env.BOOTSTRAP })
    await promisify(older.createPartitions.bind(older))(topic, count)
    older.disconnect()
  },

  async setCommitted(groupId, topic, offset) {
    const consumer = kafka.consumer({ kafkaJS: { groupId } })
    await consumer.connect()
    await consumer.commitOffsets([{ topic, partition: 0, offset }])
    await consumer.disconnect()
  },

  partitions: async topic => (await admin.fetchTopicMetadata({ topics: [topic] }))[0].partitions,

  /** The partitions of a topic that each member has, once the group is at rest. */
  async owned(groupId, topic) {
    const [group] = (await admin.describeGroups([groupId])).groups
    const of = member => member.assignment.topicPartitions.filter(p => p.topic === topic).map(p => p.partition)
    return group.state === ConsumerGroupStates.STABLE ? group.members.map(of) : []
  },

  /** What KafkaJS has not: static members, and patterns that are looked for again. */
  async more({ check, create, expect, produce, waitFor }) {
    await check('static-member', async () => {
      const groupId = 'confluent-js-static', assigned = []
      const join = name => this.consumer(groupId, ['confluent-js-range'], () => {}, {}, {
        'group.instance.id': name,
        rebalance_cb: (e, given) => {
          if (e.code === CODES.ERRORS.ERR__ASSIGN_PARTITIONS) assigned.push(`${name}: ${given.map(p => p.partition)}`)
        },
      })
      const members = await Promise.all([join('one'), join('two')])
      try {
        const hasThree = name => assigned.findLast(a => a.startsWith(name))?.split(',').length === 3
        await waitFor(40, 'two members share the partitions', () => hasThree('one') && hasThree('two'))
        const before = [...assigned]
        await members.shift().disconnect()
        members.push(await join('one'))
        await waitFor(40, 'the member that came back is assigned', () => assigned.length > before.length)
        // The other one sees no rebalance.
        expect(assigned.length === before.length + 1 && before.includes(assigned.at(-1)), `assignments: ${assigned.join('; ')}`)
      } finally {
        await Promise.all(members.map(m => m.disconnect()))
      }
    })
    await check('pattern', async () => {
      const seen = new Set(), topics = ['confluent-js-pattern-one', 'confluent-js-pattern-two']
      let consumer
      try {
        for (const topic of topics) {
          await create(topic, 1)
          await produce(topic, [[{ value: 'one' }]])
          consumer ??= await this.consumer('confluent-js-pattern', [/^confluent-js-pattern-.*/], (m, p, from) => seen.add(from), {}, {
            'topic.metadata.refresh.interval.ms': 500,
          })
          await waitFor(40, `the record of ${topic}`, () => seen.has(topic))
        }
      } finally {
        await consumer?.disconnect()
      }
    })
  },

  errorOf: e => ERRORS[(e.errors?.[0] ?? e).type] ?? (e.errors?.[0] ?? e).type?.replace('ERR_', ''),
}
