// Transaction tests of kafkajs, which adds partitions explicitly (transaction version 1).
'use strict'
const { assert, claim, eventually, fresh, refused } = require('./world')

const transactional = (world, transactionalId, settings = {}) =>
  world.producer({ transactionalId, idempotent: true, maxInFlightRequests: 1, ...settings })

// Begins a transaction, sends one record and returns the open transaction.
async function transact(producer, topic, value) {
  const transaction = await producer.transaction()
  await transaction.send({ topic, messages: [{ value }] })
  return transaction
}

const read = async (world, topic, count, settings) =>
  (await world.read(topic, count, settings)).map(one => `${one.offset}=${one.value}`)

claim('read_committed_skips_aborted_transactions', async world => {
  const topic = await world.topic('transactions')
  const producer = await transactional(world, fresh('id'))
  await (await transact(producer, topic, 'first')).commit()
  await (await transact(producer, topic, 'aborted')).abort()
  await (await transact(producer, topic, 'last')).commit()
  // Each marker takes one offset.
  assert.deepStrictEqual(await read(world, topic, 2), ['0=first', '4=last'])
  assert.deepStrictEqual(await read(world, topic, 3, { readUncommitted: true }), ['0=first', '2=aborted', '4=last'])
})

claim('a_second_instance_fences_the_first_and_aborts_its_transaction', async world => {
  const topic = await world.topic('fenced')
  const id = fresh('id')
  const zombie = await transact(await transactional(world, id), topic, 'zombie')
  const successor = await transact(await transactional(world, id), topic, 'successor')
  await refused(() => zombie.commit(), 'INVALID_PRODUCER_EPOCH', 'the commit of the fenced producer')
  await successor.commit()
  assert.deepStrictEqual(await read(world, topic, 1), ['2=successor'])
})

claim('the_coordinator_aborts_a_transaction_that_times_out', async world => {
  const topic = await world.topic('timeout')
  const admin = await world.admin()
  const late = await transact(await transactional(world, fresh('id'), { transactionTimeout: 5000 }), topic, 'late')
  await eventually(async () => (await admin.fetchTopicOffsets(topic))[0].high === '2', 'the abort marker', 60)
  await refused(() => late.commit(), 'INVALID_PRODUCER_EPOCH', 'the commit after the timeout')
  await (await world.producer()).send({ topic, messages: [{ value: 'after' }] })
  assert.deepStrictEqual(await read(world, topic, 1), ['2=after'])
})

claim('offsets_sent_to_a_transaction_take_effect_only_if_it_commits', async world => {
  const [source, sink, groupId] = [await world.topic('source', 2), await world.topic('sink'), fresh('g')]
  const producer = await transactional(world, fresh('id'))
  for (const [partition, offset, end] of [[0, '3', 'commit'], [0, '7', 'abort'], [1, '4', 'commit']]) {
    const transaction = await transact(producer, sink, offset)
    const topics = [{ topic: source, partitions: [{ partition, offset }] }]
    await transaction.sendOffsets({ consumerGroupId: groupId, topics })
    await transaction[end]()
  }
  const admin = await world.admin()
  const committed = async partition => {
    const [{ partitions }] = await admin.fetchOffsets({ groupId, topics: [source] })
    return partitions.find(one => one.partition === partition).offset
  }
  await eventually(async () => (await committed(1)) === '4', 'the offset of the last transaction')
  assert.strictEqual(await committed(0), '3')
  assert.deepStrictEqual(await read(world, sink, 2), ['0=3', '4=4'])
})
