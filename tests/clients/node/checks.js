// checks.js kafkajs|confluent-js. Started by ../run: BOOTSTRAP, KILL_NODE and START_NODE are set. Prints "ok CHECK" or "not ok CHECK: why"; any
// other line is a remark. Exit status 0: every check was run. NODE_PATH names the libraries' folder.
'use strict'

const { execFile } = require('node:child_process')
const { promisify } = require('node:util')

const me = process.argv[2]
const library = require(`./${me}/library.js`)
const { admin, consumer: consume, partitions: describe } = library
const ALPHABET = Buffer.from('ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/')
const CODECS = ['none', 'gzip', 'snappy', 'lz4', 'zstd'] // a codec's place is its number
const MAX_MESSAGE_BYTES = 1_048_588 // a topic's default
const BATCH_OVERHEAD = 72 // of a batch with one record of about that size, without a key

const sleep = ms => new Promise(done => setTimeout(done, ms))

function expect(condition, why) {
  if (!condition) throw new Error(why)
}

async function check(name, run) {
  try {
    await run()
    console.log(`ok ${name}`)
  } catch (e) { // a check reports whatever went wrong, and the next one runs
    console.log(`not ok ${name}: ${String(e).slice(0, 600).replaceAll('\n', ' ')}`)
  }
}

async function waitFor(seconds, what, holds) {
  const end = Date.now() + 1000 * seconds
  while (!(await holds())) {
    expect(Date.now() < end, `${what}: not within ${seconds} s`)
    await sleep(100)
  }
}

// The records that every client writes (../README.md).

function noise(seed, size) {
  const out = Buffer.alloc(size)
  for (let i = 0, state = seed; i < size; i++) {
    state = (75 * state + 74) % 65537
    out[i] = ALPHABET[state % 64]
  }
  return out
}

/** Neither library sends a header that is null: their own records have an empty one there. */
function records(c, nullHeader, emptyValue = '') {
  const headers = [{}, { codec: CODECS[c], empty: '' }, { dup: ['1', '2'], null: nullHeader }]
  const out = []
  for (let b = 0; b < 12; b++) {
    for (let i = 20 * b; i < 20 * b + (b === 10 ? 3 : 20); i++) {
      const key = [null, '', `key-${i}`][Math.min(b % 4, 2)]
      const value = b === 6 ? null : b === 7 ? emptyValue : b === 8 || b === 9 ? noise(1000 * c + i + 1, 3000)
        : b === 10 ? noise(1000 * c + i + 1, 900_000) : `${CODECS[c]}-${i}`
      out.push({ partition: 3 * c + b % 3, key, value, headers: headers[b % 3] })
    }
  }
  return out
}

/** As one string: keys, values and headers that differ, or are null in one place and empty in the other, differ here. */
function show({ key, value, headers }) {
  const bytes = data => data === null ? 'null' : Array.isArray(data) ? data.map(bytes) : `"${data}"`
  return JSON.stringify([bytes(key), bytes(value), Object.entries(headers ?? {}).map(([k, v]) => [k, bytes(v)])])
}

async function inSync(topic, partitions) {
  const found = await describe(topic).catch(() => []) // a broker that has not heard of it yet
  return found.length === partitions && found.every(p => p.leader > 0 && p.replicas.length === 3 && p.isr.length === 3)
}

async function create(topic, numPartitions, replicationFactor = 3) {
  await admin.createTopics({ topics: [{ topic, numPartitions, replicationFactor }] })
  await waitFor(30, `${topic} in sync`, () => inSync(topic, numPartitions))
}

/** Each of the requests is a list of messages; KafkaJS makes one batch of what goes to one partition. */
async function produce(topic, requests, codec) {
  const producer = await library.producer(codec)
  try {
    for (const messages of requests) await producer.send(topic, messages)
  } finally {
    await producer.disconnect()
  }
}

/** Every record of the topics that match, as they are now: {topic: [[message]]}. */
async function readAll(pattern) {
  const got = {}, ends = {}
  for (const topic of (await admin.listTopics()).filter(t => pattern.test(t))) {
    ends[topic] = (await admin.fetchTopicOffsets(topic)).sort((a, b) => a.partition - b.partition).map(p => Number(p.high))
    got[topic] = ends[topic].map(() => [])
  }
  // When its coordinator moves, KafkaJS joins its group anew and reads again what it has not committed. What is stored twice has two offsets.
  const consumer = await consume(`${me}-reader-${pattern.source}`, [pattern], (m, partition, topic) => {
    const before = got[topic][partition].find(had => had.offset === m.offset)
    if (before && show(before) === show(m)) console.log(`${topic}-${partition}: offset ${m.offset} was read again`)
    else got[topic][partition].push(m)
  })
  const next = messages => messages.length && Number(messages.at(-1).offset) + 1
  try {
    await waitFor(60, 'all records read', () => Object.keys(ends).every(t => ends[t].every((end, p) => next(got[t][p]) >= end)))
  } finally {
    await consumer.disconnect()
  }
  return got
}

function compare(partitions, c, own) {
  const expected = new Map([0, 1, 2].map(n => [3 * c + n, []]))
  for (const r of records(c, own || !library.readsNull ? '' : null, own ? library.emptyValue : '')) expected.get(r.partition).push(r)
  for (const [p, want] of expected) {
    const got = partitions[p]
    expect(got.length === want.length, `partition ${p}: ${got.length} records, expected ${want.length}`)
    got.forEach((m, n) => {
      const same = show(m) === show(want[n]) && Number(m.offset) === n
      expect(same, `partition ${p}, offset ${m.offset} of ${n}: ${show(m).slice(0, 150)}, expected ${show(want[n]).slice(0, 150)}`)
    })
  }
}

async function checkRecords() {
  for (const [c, codec] of CODECS.entries()) {
    const all = records(c, ''), large = all.slice(200, 203).map(r => [r])
    await check(`sends-${codec}`, () => produce(`${me}-records`, [all.slice(0, 200), ...large, all.slice(203)], c))
  }
  for (const [topic, partitions] of Object.entries(await readAll(new RegExp(`^(records-.*|${me}-records)$`)))) {
    const own = topic === `${me}-records`
    await check(`reads-${topic}`, () => CODECS.forEach((_, c) => compare(partitions, c, own)))
  }
}

async function checkTimes() {
  const begin = Date.now() - 3_600_000
  // One is ahead of its time: the latest, but not the last.
  const at = i => begin + (i === 20 ? 100_000 : 1000 * i)
  await produce(`${me}-times`, [Array.from({ length: 50 }, (_, i) => ({ value: 't', timestamp: String(at(i)) }))])
  // Beyond the last, both libraries answer with the end.
  for (const [t, offset] of [[-5000, 0], [0, 0], [500, 1], [19_000, 19], [19_001, 20], [60_000, 20], [100_001, 50]]) {
    const [found] = await admin.fetchTopicOffsetsByTimestamp(`${me}-times`, begin + t)
    expect(Number(found.offset) === offset, `time ${t}: offset ${found.offset}, expected ${offset}`)
  }
}

async function checkSeekAndPause() {
  const seen = []
  const consumer = await consume(`${me}-seek`, [`${me}-times`], m => {
    seen.push(Number(m.offset))
    if (m.offset === '49') consumer.pause([{ topic: `${me}-times` }])
  })
  try {
    await waitFor(40, 'everything read', () => seen.length === 50)
    consumer.seek({ topic: `${me}-times`, partition: 0, offset: '40' })
    await sleep(500)
    expect(seen.length === 50, 'it reads although it pauses')
    consumer.resume([{ topic: `${me}-times` }])
    await waitFor(20, 'what comes after the seek', () => seen.length >= 60)
    expect(seen.slice(50).join() === '40,41,42,43,44,45,46,47,48,49', `after the seek: ${seen.slice(50)}`)
  } finally {
    await consumer.disconnect()
  }
}

/** A config, a second partition, and 40 of 50 records less. */
async function checkAdmin() {
  const topic = `${me}-times`, retention = '123456789'
  if (library.setConfig) {
    await library.setConfig(topic, 'retention.ms', retention)
    // A broker that has not heard of the change yet answers with what was before.
    await waitFor(10, 'the changed config', async () => await library.config(topic, 'retention.ms') === retention)
  }
  await library.grow(topic, 2)
  await waitFor(30, '2 partitions in sync', () => inSync(topic, 2))
  await admin.deleteTopicRecords({ topic, partitions: [{ partition: 0, offset: '40' }] })
  const { low } = (await admin.fetchTopicOffsets(topic)).find(p => p.partition === 0)
  expect(low === '40', `the log starts at ${low}`)
}

/** A group whose offset is set before the log's start, or beyond its end, goes on where its reset policy says: at the start. */
async function checkGroupAdmin() {
  const groupId = `${me}-admin`, topic = `${me}-times`
  const listed = async () => (await admin.listGroups()).groups.some(g => g.groupId === groupId)
  for (const offset of ['10', '1000']) {
    await library.setCommitted(groupId, topic, offset)
    const [{ partitions }] = await admin.fetchOffsets({ groupId, topics: [topic] })
    const committed = partitions.find(p => p.partition === 0).offset
    expect(committed === offset, `committed ${committed}, expected ${offset}`)
    const seen = []
    const consumer = await consume(groupId, [topic], m => seen.push(m.offset))
    try {
      await waitFor(40, `a record, from offset ${offset} on`, () => seen.length)
    } finally {
      await consumer.disconnect()
    }
    expect(seen[0] === '40', `from offset ${offset} on, it reads ${seen[0]}`)
  }
  expect(await listed(), 'it is not listed')
  await admin.deleteGroups([groupId])
  expect(!(await listed()), 'it is listed after it was deleted')
}

/** Members come and go under a steady feed. */
async function checkGroup(strategy) {
  const topic = `${me}-${strategy}`, groupId = topic
  const handled = new Map()
  const handle = m => handled.set(Number(m.value), (handled.get(Number(m.value)) ?? 0) + 1)
  const join = () => consume(groupId, [topic], handle, { partitionAssigners: [library.strategies[strategy]] })
  const sharedBy = members => async () => {
    const owned = await library.owned(groupId, topic)
    if (owned.length !== members) return false
    return owned.every(p => p.length > 0) && owned.flat().sort().join() === '0,1,2,3,4,5'
  }
  let stopping = false, sent = 0
  const producer = await library.producer()
  const feeding = (async () => {
    for (; !stopping; sent += 6) {
      await producer.send(topic, Array.from({ length: 6 }, (_, p) => ({ partition: p, value: String(sent + p) })))
      await sleep(20)
    }
  })()
  let members = []
  try {
    members = await Promise.all([join(), join()])
    await waitFor(40, 'two members share the partitions', sharedBy(2))
    members.push(await join())
    await waitFor(40, 'three members share the partitions', sharedBy(3))
    await members.shift().disconnect()
    await waitFor(40, 'the two that stay share the partitions', sharedBy(2))
    stopping = true
    await feeding
    await waitFor(40, `${sent} records handled`, () => handled.size >= sent)
  } finally {
    stopping = true
    await feeding
    await Promise.all(members.map(m => m.disconnect()))
  }
  await check(`resume-${strategy}`, async () => {
    const again = [...handled.values()].reduce((sum, times) => sum + times, 0)
    await producer.send(topic, [{ partition: 0, value: String(sent) }])
    const last = await join()
    await waitFor(40, 'the record sent while nobody was there', () => handled.has(sent))
    await last.disconnect()
    const total = [...handled.values()].reduce((sum, times) => sum + times, 0)
    expect(total === again + 1, `${total - again} records handled, where one was new`)
  })
  await producer.disconnect()
}

async function checkError(code, call) {
  let found = 'no error'
  try {
    await call()
  } catch (e) {
    found = library.errorOf(e)
  }
  expect(found === code, `${found}, expected ${code}`)
}

async function checkErrors() {
  const largest = MAX_MESSAGE_BYTES - BATCH_OVERHEAD
  await check('topic-exists', async () => expect(!(await admin.createTopics({ topics: [{ topic: `${me}-kill` }] })), 'it was made again'))
  await check('illegal-name', () => checkError('INVALID_TOPIC_EXCEPTION', () => create(`${me} topic?`, 1)))
  await check('rf-above-brokers', () => checkError('INVALID_REPLICATION_FACTOR', () => create(`${me}-four`, 1, 4)))
  await check('unknown-topic', () => checkError('UNKNOWN_TOPIC_OR_PARTITION', () => admin.deleteTopics({ topics: [`${me}-no-such-topic`] })))
  await check('at-the-limit', () => produce(`${me}-times`, [[{ value: Buffer.alloc(largest) }]]))
  await check('too-large', () => checkError('MESSAGE_TOO_LARGE', () => produce(`${me}-times`, [[{ value: Buffer.alloc(largest + 1) }]])))
  await check('auto-create', () => produce(`${me}-auto`, [[{ value: 'first' }]]))
}

async function command(template, node) {
  await promisify(execFile)('sh', ['-c', process.env[template].replaceAll('{}', String(node))])
}

/** Records at a steady rate from an idempotent producer while the leader of partition 0 is killed. */
async function checkKill() {
  const topic = `${me}-kill`
  await waitFor(60, `${topic} in sync`, () => inSync(topic, 3))
  const leader = (await describe(topic)).find(p => p.partitionId === 0).leader
  const producer = await library.producer()
  let sent = 0, gap = 0, killed, last
  for (const began = Date.now(); !killed || Date.now() < killed + 4000; sent += 3) {
    if (!killed && Date.now() > began + 2000) {
      await command('KILL_NODE', leader)
      killed = Date.now()
    }
    // One partition a call: of a call that has to be repeated, KafkaJS forgets what moved to a broker that has answered for another partition.
    await Promise.all([0, 1, 2].map(p => producer.send(topic, [{ partition: p, value: String(sent + p) }])))
    gap = Math.max(gap, Date.now() - (last ?? Date.now()))
    last = Date.now()
    await sleep(10)
  }
  await producer.disconnect()
  await command('START_NODE', leader)
  console.log(`kill-leader: ${sent} records, longest gap between acknowledgements ${gap} ms`)
  const got = (await readAll(new RegExp(`^${topic}$`)))[topic]
  got.forEach((messages, p) => {
    const values = messages.map(m => Number(m.value))
    const complete = values.length === sent / 3 && values.every((v, n) => v === 3 * n + p)
    expect(complete, `partition ${p}: ${sent / 3} sent, ${values.length} read, ${new Set(values).size} distinct`)
  })
  await waitFor(60, `${topic} in sync again`, () => inSync(topic, 3))
}

async function main() {
  await library.prepare()
  await admin.connect()
  await check('create', async () => {
    for (const [topic, n] of [[`${me}-records`, 15], [`${me}-kill`, 3], [`${me}-times`, 1]]) await create(topic, n)
    for (const strategy in library.strategies) await create(`${me}-${strategy}`, 6)
  })
  await check('records', checkRecords)
  await check('offsets-by-time', checkTimes)
  await check('seek-and-pause', checkSeekAndPause)
  await check('admin', checkAdmin)
  await check('group-admin', checkGroupAdmin)
  await Promise.all(Object.keys(library.strategies).map(s => check(`group-${s}`, () => checkGroup(s))))
  await library.more?.({ check, create, expect, produce, waitFor })
  await checkErrors()
  await check('delete', async () => {
    await admin.deleteTopics({ topics: [`${me}-times`] })
    await waitFor(15, 'topic gone', async () => !(await admin.listTopics()).includes(`${me}-times`))
  })
  await check('kill-leader', checkKill)
  await admin.disconnect()
}

main().then(() => process.exit(0), e => { console.error(e); process.exit(1) })
