import { expect, test } from 'vitest'
import { concatBytes, utf8 } from '../../../src/base/protocol/bytes.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import { decodeFrame, FRAME } from '../../../src/base/protocol/links/frame.ts'
import { decodeRequest } from '../../../src/base/protocol/links/request.ts'
import { RequestRouter } from '../../../src/client/routing/request-router.ts'
import { addressOf } from '../../../src/testing/simulation/node.ts'
import { awaitResult, startCluster } from '../../support/simulation/cluster.ts'

// Goal: a new client learns the applied indexes of a whole log in one round trip. Method: record
// when it sends its requests for them. Requests of the same moment share a round trip.

const PARTITIONS = 64

function keyIn(partition: number): Uint8Array {
  for (let i = 0; ; i++)
    if (partitionOf(utf8(`${i}`), PARTITIONS) === partition) return utf8(`${i}`)
}

function start(logs: number, isLost = (_fetch: number) => false) {
  const cluster = startCluster('first writes', 3, 0, { partitions: PARTITIONS, logs, clients: 0 })
  const process = cluster.sim.spawn('client')
  const transport = cluster.network.endpoint(process, 'client', 'client', '')
  const fetchTimes: number[] = []
  const send = transport.send.bind(transport)
  transport.send = (peer, parts, channel) => {
    const { kind, head, body } = decodeFrame(concatBytes(parts))
    const isFetch = kind === FRAME.request && decodeRequest(head, body).kind === 'basis'
    if (isFetch) fetchTimes.push(cluster.sim.now)
    return (isFetch && isLost(fetchTimes.length)) || send(peer, parts, channel)
  }
  const { clock, timers, random } = process
  const router = new RequestRouter({
    transport,
    clock,
    timers,
    random,
    seeds: [addressOf('node1')]
  })
  router.start(() => {})
  const put = (partition: number): void => {
    const operation = { type: 'put', key: keyIn(partition), value: utf8('value') } as const
    const outcome = awaitResult(cluster, (done) =>
      router.call({ kind: 'mutate', operation }, { timeoutMs: 5_000 }, done)
    )
    expect(outcome).toMatchObject({ ok: true })
  }
  return { cluster, fetchTimes, put }
}

test.each([1, 3])('each of %i logs costs one extra round trip', (logs) => {
  const { fetchTimes, put } = start(logs)
  for (let partition = 0; partition < PARTITIONS; partition++) put(partition)
  expect([new Set(fetchTimes).size, fetchTimes.length]).toEqual([logs, PARTITIONS])
})

test('a lost prefetch is repeated only if a write needs it', () => {
  const { cluster, fetchTimes, put } = start(1, (fetch) => fetch > 1 && fetch <= PARTITIONS)
  for (const partition of [0, 1]) put(partition)
  cluster.run(3_000)
  expect(fetchTimes.length).toBe(PARTITIONS + 1)
  put(3)
})
