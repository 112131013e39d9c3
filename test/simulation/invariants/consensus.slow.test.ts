import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { decodeCommand, encodeCommand } from '../../../src/base/protocol/commands/command.ts'
import { readIdentity, saveIdentity } from '../../../src/core/mesh/identity/identity.ts'
import { UNKNOWN_INDEX } from '../../../src/core/raft/loss.ts'
import type { Entry, Message, Ready } from '../../../src/core/raft/types.ts'
import type { LogReplica } from '../../../src/core/replication/log/log-replica.ts'
import { decodeBody, encodeBody } from '../../../src/core/state/log/log-entry.ts'
import { DATA_PREFIX } from '../../../src/core/state/rows/row-keys.ts'
import type { GroupCache } from '../../../src/core/storage/cache/group-cache.ts'
import { prefixRange } from '../../../src/core/storage/layout/store-keys.ts'
import { segmentName } from '../../../src/core/storage/log/log-segments.ts'
import type { WriteBackCache } from '../../../src/core/storage/write-back-cache.ts'
import { SimulatedDisk } from '../../../src/testing/simulation/disk.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { awaitRepairedLogs } from '../storage/log-damage.ts'

// Goal: each invariant detects its violation. Method: break one guarantee in a working cluster, at
// the point where a bug would break it.

const key = utf8('key')

interface Formed {
  readonly cluster: SimulatedCluster
  readonly leader: SimulatedNode
  readonly followers: readonly [SimulatedNode, SimulatedNode]
}

/** Starts three nodes with one partition and writes a key. */
function startCluster(seed: string): Formed {
  const cluster = new SimulatedCluster(new Simulator(`oracles ${seed}`), {
    nodes: 3,
    replicas: 3,
    partitions: 1,
    clients: 1,
    limits: { flushMs: 200 }
  })
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  expect(request(cluster, 'put')).toBe(true)
  cluster.run(1_000)
  const leader = cluster.nodes.find((node) => replicaOf(node).isLeader)
  const [a, b] = cluster.nodes.filter((node) => node !== leader)
  if (leader === undefined || a === undefined || b === undefined) throw new Error('no leader')
  return { cluster, leader, followers: [a, b] }
}

function replicaOf({ server }: SimulatedNode): LogReplica {
  const replica = server?.nodeReplicas.logOf(1)
  if (replica === undefined) throw new Error('no replica')
  return replica
}

/** Makes the replica apply other commands than its entries have, and hides any extra results. */
function patchBodies({ states }: LogReplica, change: (body: Uint8Array) => Uint8Array): void {
  const apply = states.apply.bind(states)
  states.apply = (entry, findLog) => {
    if (entry.kind !== 'command') return apply(entry, findLog)
    const applied = apply({ ...entry, data: change(entry.data) }, findLog)
    return { ...applied, results: applied.results.slice(0, decodeBody(entry.data).commands.length) }
  }
}

/** Returns whether the mutation succeeded. */
function request(cluster: SimulatedCluster, type: 'put' | 'increment'): boolean {
  let answered = false
  const operation =
    type === 'put'
      ? ({ type, key, value: utf8('v') } as const)
      : ({ type, key: utf8('count'), by: 7 } as const)
  cluster.clients[0]?.call({ kind: 'mutate', operation }, 2_000, (outcome) => {
    answered = outcome.ok
  })
  cluster.runTo(3_000, () => answered)
  return answered
}

function patchReady({ raft }: LogReplica, change: (ready: Ready) => Ready): void {
  const take = raft.ready.bind(raft)
  raft.ready = () => {
    const ready = take()
    return ready === undefined ? undefined : change(ready)
  }
}

/** Makes file syncs report success without syncing. */
function lieAboutSyncs({ disk }: SimulatedNode): void {
  const open = disk.open.bind(disk)
  const lie = (file: ReturnType<typeof open>): ReturnType<typeof open> => ({
    ...file,
    sync: (done) => disk.syncDirectory(done)
  })
  disk.open = (name) => lie(open(name))
}

test('accepts a correct cluster', () => {
  const { cluster } = startCluster('good')
  for (let i = 0; i < 20; i++)
    expect(request(cluster, i % 2 === 0 ? 'put' : 'increment')).toBe(true)
  cluster.invariants.checkDurable()
  expect(cluster.invariants.entries).toBeGreaterThan(20)
  expect(cluster.invariants.exactlyOnce.increments('count')).toEqual(Array(10).fill(7))
})

test('detects two leaders in one term', () => {
  const { followers } = startCluster('two leaders')
  const { raft, id } = replicaOf(followers[0])
  const { currentTerm: term, leader: to } = raft
  const message: Message = { type: 'heartbeat', from: id, to, term, commit: 0 }
  expect(() => followers[0].server?.nodeReplicas.send('node1', 1, message)).toThrow(
    /both lead term/
  )
})

test('detects an entry that differs between two logs', () => {
  const { cluster, followers } = startCluster('matching')
  patchReady(replicaOf(followers[1]), (ready) => ({
    ...ready,
    entries: ready.entries.map((entry) => ({ ...entry, data: utf8('rot') }))
  }))
  expect(() => request(cluster, 'put')).toThrow(/entry \d+ of term .* differs from other logs/)
})

test('detects a term that starts at different indexes in two logs', () => {
  const { cluster, followers } = startCluster('matching before')
  // Whichever follower appends second starts the term one index later.
  let appended = 0
  const later = (entry: Entry): Entry => ({
    ...entry,
    term: entry.term + 1,
    index: entry.index + appended++
  })
  for (const follower of followers)
    patchReady(replicaOf(follower), (ready) => ({ ...ready, entries: ready.entries.map(later) }))
  expect(() => {
    request(cluster, 'put')
    request(cluster, 'put')
  }).toThrow(/in other logs term \d+ starts at/)
})

test('detects a leader that lacks a committed entry', () => {
  const { cluster, leader, followers } = startCluster('completeness')
  const [behind, voter] = followers
  const replica = replicaOf(behind)
  replica.receive = () => {}
  expect(request(cluster, 'put')).toBe(true)
  Reflect.deleteProperty(replica, 'receive')
  leader.kill()
  // Its true refusal must not arrive before the forged vote.
  replicaOf(voter).receive = () => {}
  const { currentTerm } = replica.raft
  const reply = { from: replicaOf(voter).id, to: replica.id, term: currentTerm + 1 } as const
  replica.raft.step({ type: 'campaign' })
  replica.receive(voter.name, { type: 'pre-vote-reply', rejected: false, ...reply })
  expect(() => {
    cluster.run(20)
    replica.receive(voter.name, { type: 'vote-reply', rejected: false, ...reply })
    cluster.run(20)
  }).toThrow(/leads term \d+ without the committed entry/)
})

test('detects a dropped committed entry', () => {
  const { cluster, leader, followers } = startCluster('dropped')
  const [{ name }, victim] = followers
  const { raft } = replicaOf(leader)
  const replica = replicaOf(victim)
  const operation = { type: 'put', key, value: utf8('w') } as const
  cluster.clients[0]?.call({ kind: 'mutate', operation }, 2_000, () => {})
  const isCommitUnknown = (): boolean => {
    const { lastIndex, commit } = replica.raft.status
    return lastIndex > commit && raft.commit === lastIndex
  }
  for (let i = 0; !isCommitUnknown() && i < 10_000; i++) cluster.sim.runUntil(cluster.sim.now + 0.1)
  const { commit, currentTerm } = replica.raft
  const previousTerm = replica.raft.term(commit) ?? 0
  const entry: Entry = { index: commit + 1, term: currentTerm + 1, kind: 'empty', data: utf8('') }
  expect(() => {
    replica.receive(name, {
      type: 'append',
      from: replicaOf(followers[0]).id,
      to: replica.id,
      term: currentTerm + 1,
      previousIndex: commit,
      previousTerm,
      commit,
      entries: [entry]
    })
    cluster.run(10)
  }).toThrow(/drops the committed entry/)
})

test('detects an applied entry that differs from the committed one', () => {
  const { cluster, followers } = startCluster('sequence')
  // Otherwise the comparison of states would fail first.
  cluster.invariants.markCorrupted(followers[0].name)
  patchReady(replicaOf(followers[0]), (ready) => ({
    ...ready,
    committed: ready.committed.map((entry) => ({ ...entry, data: encodeBody(0, []) }))
  }))
  expect(() => request(cluster, 'put')).toThrow(/applied a different entry at/)
})

test('detects an entry that is applied out of order', () => {
  const { cluster, followers } = startCluster('skipped')
  const [node] = followers
  const replica = replicaOf(node)
  const { index } = replica.states.applied
  for (let i = 0; i < 3; i++) expect(request(cluster, 'put')).toBe(true)
  const log = node.server?.services.log
  const last = replica.raft.commit
  const observer = cluster.invariants.observerOf(node)
  for (const at of [index, last]) {
    const entries = log?.entries(1, at, at + 1, 1_000) ?? []
    expect(entries).toHaveLength(1)
    expect(() => observer.onApplied(replica, entries)).toThrow(
      /applied entry \d+ out of order, after entry \d+/
    )
  }
})

test('detects a diverged state', () => {
  const { cluster, followers } = startCluster('digest')
  patchBodies(replicaOf(followers[0]), (body) => withValue(body, 'rot'))
  expect(() => request(cluster, 'put')).toThrow(/the state of replica \d+ at \d+ is/)
})

test('ignores a state that is marked as corrupted', () => {
  const { cluster, followers } = startCluster('distrust')
  cluster.invariants.markCorrupted(followers[0].name)
  patchBodies(replicaOf(followers[0]), (body) => withValue(body, 'rot'))
  expect(request(cluster, 'put')).toBe(true)
})

test('detects a directory of keys that misses a write', () => {
  const { cluster, leader } = startCluster('directory')
  const cache = leader.server?.services.cache as WriteBackCache
  const options = { range: prefixRange(DATA_PREFIX), limit: 9, cachesKeys: true }
  cache.readRange(1, options, () => {})
  cluster.run(100)
  expect(cache.readCachedRange(1, options)?.entries).toHaveLength(1)
  const { directory } = cache.table(1) as GroupCache
  directory.onChange = () => {}
  expect(request(cluster, 'increment')).toBe(true)
  expect(() => cache.readCachedRange(1, options)).toThrow(/directory of keys lacks row "kcount"/)
})

test('detects an acknowledgement or vote that is not synced', () => {
  const { cluster, leader, followers } = startCluster('acknowledged')
  lieAboutSyncs(followers[0])
  followers[0].kill(false)
  followers[0].boot()
  expect(() => {
    cluster.run(3_000)
    for (let i = 0; i < 10; i++) request(cluster, 'put')
  }).toThrow(/acknowledges entry \d+ .* but its disk has|votes for .* but its disk has/)
  expect(leader.server).toBeDefined()
})

test('detects a committed entry that a majority has lost', () => {
  const { cluster, followers } = startCluster('kept')
  for (const { name, store } of followers) {
    const disk = new SimulatedDisk(new Simulator('empty'), name)
    cluster.invariants.onDiskReplaced({ name, disk, store })
  }
  expect(() => cluster.run(2_000)).toThrow(/only 1 of 3 voters have it on disk \(missing on/)
})

test('detects a term that is reported as lost after the spoiled log was repaired', () => {
  const { cluster, followers } = startCluster('repaired')
  const [node] = followers
  const { disk } = node
  node.kill()
  disk.spoil(segmentName(1), 0, new Uint8Array(100))
  node.boot()
  awaitRepairedLogs(cluster)
  expect(cluster.runTo(10_000, () => disk.size(segmentName(1)) < 0)).toBe(true)
  cluster.run(1_500)
  const identity = readIdentity(disk)
  if (identity === undefined) throw new Error('no identity')
  saveIdentity(disk, { ...identity, lostRecords: [[1, 1, UNKNOWN_INDEX, 0]] })
  node.kill()
  node.boot()
  expect(() => cluster.run(1_000)).toThrow(/has lost its term on an intact disk/)
})

test('detects a command that all replicas apply twice', () => {
  const { cluster } = startCluster('twice')
  for (const node of cluster.nodes) {
    patchBodies(replicaOf(node), (body) => {
      const { time, commands } = decodeBody(body)
      const renamed = commands.map((bytes) => {
        const command = decodeCommand(bytes)
        return encodeCommand({ ...command, seq: command.seq + 1_000 })
      })
      return encodeBody(time, [...commands, ...renamed])
    })
  }
  expect(() => request(cluster, 'increment')).toThrow(/count = 14 at index \d+, but .* add up to 7/)
})

test('detects a node that keeps running after its disk failed', () => {
  const { cluster, leader } = startCluster('failed disk')
  const { store } = leader
  const write = store.write.bind(store)
  store.write = (batch, done) => write(batch, () => done(undefined))
  store.failNextWrite()
  request(cluster, 'put')
  expect(() => cluster.run(2_000)).toThrow(/still runs although its disk failed/)
})

test('detects uncommitted and non-monotonic answers', () => {
  const { cluster } = startCluster('answers')
  const { answers } = cluster.invariants
  const { now } = cluster.sim
  const applied = Math.max(...cluster.nodes.map((node) => replicaOf(node).states.applied.index))
  const result = {
    session: 'a',
    kind: 'get',
    consistency: 'strong',
    group: 1,
    called: now
  } as const
  expect(() => answers.onAnswer({ ...result, applied: applied + 1 }, now)).toThrow(
    /the commit index is only/
  )
  answers.onAnswer({ ...result, applied }, now)
  const late = { ...result, applied: applied - 1 }
  // This call is concurrent with the first answer, so it may be older.
  answers.onAnswer(late, now + 1)
  const next = { ...late, called: now + 2 }
  expect(() => answers.onAnswer({ ...next, consistency: 'session' }, now + 3)).toThrow(
    /its session had already observed/
  )
  expect(() => answers.onAnswer({ ...next, session: 'b' }, now + 3)).toThrow(
    /a caller had already observed/
  )
  answers.onAnswer({ ...next, session: 'c', consistency: 'session' }, now + 3)
  answers.onAnswer({ ...next, consistency: 'eventual' }, now + 3)
})

/** Replaces the value of every put in an entry. */
function withValue(body: Uint8Array, value: string): Uint8Array {
  const { time, commands } = decodeBody(body)
  const changed = commands.map((bytes) => {
    const command = decodeCommand(bytes)
    const { operation } = command
    if (operation.type !== 'put') return bytes
    return encodeCommand({ ...command, operation: { ...operation, value: utf8(value) } })
  })
  return encodeBody(time, changed)
}
