// KafkaJS, as ../checks.js needs it.
'use strict'

const { AssignerProtocol, CompressionCodecs, CompressionTypes, ConfigResourceTypes, Kafka, logLevel, PartitionAssigners } = require('kafkajs')
const SnappyCodec = require('kafkajs-snappy')
const lz4 = require('lz4-napi')

const kafka = new Kafka({ clientId: process.env.MEMBER, brokers: process.env.BOOTSTRAP.split(','), logLevel: logLevel.NOTHING })
const admin = kafka.admin()

module.exports = {
  admin,
  readsNull: true,
  emptyValue: '',
  strategies: { roundrobin: PartitionAssigners.roundRobin },

  async prepare() {
    const { Zstd } = await import(require.resolve('@hpcc-js/wasm-zstd'))
    const zstd = await Zstd.load()
    CompressionCodecs[CompressionTypes.Snappy] = SnappyCodec
    CompressionCodecs[CompressionTypes.LZ4] = () => ({
      compress: encoder => lz4.compressFrame(encoder.buffer),
      decompress: buffer => lz4.decompressFrame(buffer),
    })
    CompressionCodecs[CompressionTypes.ZSTD] = () => ({
      compress: async encoder => Buffer.from(zstd.compress(encoder.buffer)),
      decompress: async buffer => Buffer.from(zstd.decompress(buffer)),
    })
  },

  /** An idempotent one. */
  async producer(compression = 0) {
    const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1 })
    await producer.connect()
    return { send: (topic, messages) => producer.send({ topic, messages, compression }), disconnect: () => producer.disconnect() }
  },

  transactionalProducer: transactionalId =>
    kafka.producer({ transactionalId, idempotent: true, maxInFlightRequests: 1 }),

  /** How `sendOffsets` names the group. */
  offsetOwner: consumerGroupId => ({ consumerGroupId }),

  /** A member that gives each message to `each`. */
  async consumer(groupId, topics, each, config) {
    const consumer = kafka.consumer({ groupId, heartbeatInterval: 500, maxWaitTimeInMs: 200, ...config })
    await consumer.connect()
    await consumer.subscribe({ topics, fromBeginning: true })
    await consumer.run({
      autoCommit: config?.autoCommit,
      eachMessage: async ({ topic, partition, message }) => each(message, partition, topic),
    })
    return consumer
  },

  setConfig: (name, config, value) =>
    admin.alterConfigs({ resources: [{ type: ConfigResourceTypes.TOPIC, name, configEntries: [{ name: config, value }] }] }),

  async config(name, config) {
    const { resources } = await admin.describeConfigs({ resources: [{ type: ConfigResourceTypes.TOPIC, name, configNames: [config] }] })
    return resources[0].configEntries[0].configValue
  },

  grow: (topic, count) => admin.createPartitions({ topicPartitions: [{ topic, count }] }),

  setCommitted: (groupId, topic, offset) => admin.setOffsets({ groupId, topic, partitions: [{ partition: 0, offset }] }),

  partitions: async topic => (await admin.fetchTopicMetadata({ topics: [topic] })).topics[0].partitions,

  /** The partitions of a topic that each member has, once the group is at rest. */
  async owned(groupId, topic) {
    const [group] = (await admin.describeGroups([groupId])).groups
    return group.state === 'Stable' ? group.members.map(m => AssignerProtocol.MemberAssignment.decode(m.memberAssignment).assignment[topic] ?? []) : []
  },

  errorOf: e => (e.errors?.[0] ?? e.cause ?? e).type,
}
