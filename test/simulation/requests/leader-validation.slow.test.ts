import { describe, expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { isStampedRange } from '../../../src/base/protocol/commit/transaction.ts'
import { partitionSetOf } from '../../../src/base/protocol/keys/partition-set.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import { sectionOf } from '../../../src/base/protocol/redis/databases.ts'
import type { KeyMesh, Tx } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import type { CallOf, CallOperation } from '../../../src/client/routing/calls/types.ts'
import { objectionToRanges } from '../../../src/core/replication/writes/validation.ts'
import {
  keyIn,
  PARTITIONS,
  type Program,
  recordCalls,
  runProgram
} from '../../support/simulation/program.ts'
import { configure } from '../changes/fixture.ts'
import { logsOn } from '../logs/fixture.ts'
import { Connection, homeLeader, numbered } from '../redis/connection.ts'

// Goal: a leader that validates reads from its memory lets no stale read commit, and a transaction
// that is older than that memory still commits. Method: others act between reads and commit.

const LONG = { timeout: 600_000 }
const SMALL_MEMORY = { recentWriteBytesMax: 20_000 }

async function countIn(
  tx: Pick<Tx, 'scan'>,
  range: string | { start: string; end: string }
): Promise<number> {
  let count = 0
  for await (const _ of tx.scan(typeof range === 'string' ? { prefix: range } : range)) count++
  return count
}

const leadersOf = ({ cluster }: Program) =>
  cluster.nodes.flatMap(logsOn).filter(({ isLeader }) => isLeader)

const statesOf = (program: Program) =>
  leadersOf(program)
    .flatMap(({ states }) => states.partitions)
    .sort((a, b) => a.group - b.group)

async function setLogs(program: Program, logs: number): Promise<void> {
  await configure(program, { logs })
  while (program.cluster.nodes.some((node) => logsOn(node).length !== logs))
    await program.runtime.sleep(50)
}

const overflow = ({ clients: [, writer] }: Program) =>
  writer.batch(Array.from({ length: 200 }, (_, i) => ({ put: `z${i}`.padEnd(200, '.'), value: 1 })))

/** Lists the client's commits, and sends each only when `before` has resolved. */
function beforeEachCommit(kv: KeyMesh, before: (commit: CallOf<'transact'>) => Promise<unknown>) {
  const { context } = internalsOf(kv, '')
  const { call } = context
  const commits: CallOf<'transact'>[] = []
  const delayed: typeof call = (operation, options, done) => {
    const sent = operation as CallOperation
    if (sent.kind !== 'transact') return call(operation, options, done)
    commits.push(sent)
    void before(sent).then(() => call(operation, options, done))
    return () => {}
  }
  Object.assign(context, { call: delayed })
  return commits
}

const DISTURBANCES: Record<string, (program: Program, logs: number) => Promise<unknown>> = {
  nothing: () => Promise.resolve(),
  'more writes than a leader remembers': overflow,
  'an election': async (program) => {
    for (const log of leadersOf(program)) log.stepDown()
    await program.runtime.sleep(3_000)
  },
  'a restart of all nodes': async ({ cluster, runtime }) => {
    await runtime.sleep(3_000)
    for (const node of cluster.nodes) node.kill(false)
    for (const node of cluster.nodes) node.boot()
    while (!cluster.isHealthy) await runtime.sleep(100)
  },
  'a split or merge': (program, logs) => setLogs(program, logs === 1 ? 2 : 1)
}

describe.each([1, 2])('with %i logs', (logs) => {
  const options = { logs, changesLogs: true, limits: SMALL_MEMORY }

  test.each(Object.keys(DISTURBANCES))('only a phantom repeats a scan after %s', async (name) => {
    await runProgram('phantom', options, async (program) => {
      const [kv, writer] = program.clients
      const seen: number[] = []
      await kv.transaction(async (tx) => {
        seen.push(await countIn(tx, 'p/'))
        if (tx.attempt === 1) await writer.put(keyIn(3, 'p/'), 1)
        await DISTURBANCES[name]?.(program, tx.attempt === 1 ? logs : 3 - logs)
        tx.put(keyIn(0, 'count'), seen.at(-1))
      }, LONG)
      expect(seen).toEqual([0, 1])
    })
  })

  test.each(['update', 'delete', 'insert'])(
    'a repeated scan notices an earlier %s',
    async (how) => {
      await runProgram('rescan', options, async (program) => {
        const [kv, writer] = program.clients
        await writer.batch(['p/1', 'p/3', 'p/5'].map((put) => ({ put, value: 1 })))
        const attempts = await kv.transaction(async (tx) => {
          for await (const _ of tx.scan({ prefix: 'p/', reverse: true, limit: 2 })) tx.put('n', 1)
          if (tx.attempt > 1) await writer.put('p/0', 'beyond the limit')
          else if (how === 'delete') await writer.delete('p/3')
          else await writer.put(how === 'update' ? 'p/5' : 'p/4', 2)
          await overflow(program)
          return tx.attempt
        }, LONG)
        expect(attempts).toBe(2)
      })
    }
  )

  test('an old scan commits, although the memory overflows before each commit', async () => {
    await runProgram('overflows', options, async (program) => {
      const [kv] = program.clients
      const commits = beforeEachCommit(kv, () => overflow(program))
      const attempts = await kv.transaction(async (tx) => {
        tx.put('count', await countIn(tx, 'p/'))
        return tx.attempt
      }, LONG)
      expect(attempts).toBe(1)
      expect(commits.flatMap(({ checks }) => checks).every(isStampedRange)).toBe(true)
    })
  })

  test('a write ends the following of a span', async () => {
    await runProgram('followed', options, async (program) => {
      const [kv, writer] = program.clients
      const commits = beforeEachCommit(kv, async () => {
        if (commits.length === 2)
          for (let i = 0; i < PARTITIONS; i++) await writer.put(keyIn(i, 'p/'), 1)
        await overflow(program)
      })
      await kv.transaction(async (tx) => tx.put('count', await countIn(tx, 'p/')), LONG)
      expect(await writer.get('count')).toBe(PARTITIONS)
    })
  })

  test('a scan under pessimistic locks is never too old', async () => {
    await runProgram('locked', options, async (program) => {
      const [kv, writer] = program.clients
      const commits = beforeEachCommit(kv, async ({ priority }) => {
        await (priority ? overflow(program) : writer.increment('p/busy'))
      })
      await kv.transaction(async (tx) => tx.put('count', await countIn(tx, 'p/')), LONG)
      expect(commits.filter(({ priority }) => priority)).toHaveLength(1)
    })
  })

  test('a phantom that follows a split is found in the new log', async () => {
    await runProgram('after a split', options, async (program) => {
      const [kv, writer] = program.clients
      for (let partition = 0; partition < PARTITIONS; partition++) {
        await setLogs(program, logs)
        const attempts = await kv.transaction(async (tx) => {
          tx.put(keyIn(0, 'count'), await countIn(tx, `${partition}/`))
          if (tx.attempt > 1) return tx.attempt
          await setLogs(program, PARTITIONS)
          await writer.put(keyIn(partition, `${partition}/`), 1)
          return tx.attempt
        }, LONG)
        expect(attempts).toBeGreaterThan(1)
      }
    })
  })

  test('of transactions that arrive together, only one finds the range empty', async () => {
    await runProgram('together', { ...options, clients: 4 }, async ({ clients }) => {
      for (const prefix of ['a/', 'b/', '{c}', 'd/']) {
        const take = (kv: KeyMesh, i: number) =>
          kv.transaction(async (tx) => {
            if ((await countIn(tx, prefix)) === 0) tx.put(`${prefix}${i}`, 1)
          })
        await Promise.all(clients.map(take))
        expect(await countIn(clients[0], prefix)).toBe(1)
      }
    })
  })

  test('of transactions that arrive together, only one finds all keys absent', async () => {
    await runProgram('skew', { ...options, clients: 4 }, async ({ clients }) => {
      for (const name of ['a', 'b', 'c']) {
        const keys = clients.map((_, i) => keyIn(logs === 1 ? i : 0, `${name}${i}-`))
        const take = (kv: KeyMesh, i: number) =>
          kv.transaction(async (tx) => {
            if (!(await tx.getMany(keys)).includes(1)) tx.put(keys[i] as string, 1)
          })
        await Promise.all(clients.map(take))
        expect((await clients[0].getMany(keys)).filter(Boolean)).toEqual([1])
      }
    })
  })

  test.each(['get', 'scan'])('a key that expires after a %s repeats the callback', async (how) => {
    await runProgram('expiry', options, async ({ clients: [kv], runtime }) => {
      await kv.put('p/k', 1, { ttl: 300 })
      const seen: number[] = []
      await kv.transaction(async (tx) => {
        seen.push(how === 'get' ? ((await tx.get<number>('p/k')) ?? 0) : await countIn(tx, 'p/'))
        await runtime.sleep(310)
        tx.put('p', 1)
      })
      expect(seen).toEqual([1, 0])
    })
  })

  test('the keys and scans of one turn take one request for each log', async () => {
    await runProgram('requests', options, async ({ clients: [kv] }) => {
      await kv.batch(['a/1', 'a/2', '{b}1', 'c'].map((put) => ({ put, value: 1 })))
      const calls = recordCalls(kv)
      const found = await kv.transaction(async (tx) => {
        const reads = [countIn(tx, 'a/'), countIn(tx, '{b}'), tx.get('c'), tx.getMany(['d', 'e'])]
        tx.put('f', 1)
        return (await Promise.all(reads)).flat()
      })
      expect(found).toEqual([2, 1, 1, undefined, undefined])
      const kinds = calls.map(({ kind }) => kind).filter((kind) => kind !== 'get')
      expect(kinds).toEqual([...Array(logs).fill('log-read'), 'transact'])
    })
  })

  test('a transaction is not outdated by the RESOLVE of its predecessor', async () => {
    await runProgram('sequence', options, async ({ clients: [kv] }) => {
      for (let i = 0; i < 20; i++) {
        const seen = await kv.transaction(async (tx) => {
          const count = await countIn(tx, 'p/')
          for (const partition of [0, 3]) tx.put(keyIn(partition, `p/${i}-`), 1)
          return [count, tx.attempt]
        })
        expect(seen).toEqual([2 * i, 1])
      }
    })
  })
})

test('after a split, the old log does not confirm a scan of the partitions that it has lost', () =>
  runProgram('lost partitions', { logs: 1, changesLogs: true }, async (program) => {
    const [kv, writer] = program.clients
    const seen = await kv.transaction(async (tx) => {
      const count = await countIn(tx, 'p/')
      if (tx.attempt === 1) {
        await setLogs(program, PARTITIONS)
        await writer.batch([keyIn(3, 'p/'), keyIn(3, 'count')].map((put) => ({ put, value: 1 })))
      }
      return [count, await tx.get(keyIn(3, 'count'))]
    }, LONG)
    expect(seen).toEqual([1, 1])
  }))

test('transactions that scan and write in all partitions commit while logs split and merge', () =>
  runProgram('changing', { logs: 2, changesLogs: true }, async (program) => {
    const [kv] = program.clients
    const commits = beforeEachCommit(kv, () => Promise.resolve())
    let isChanging = true
    const change = async (): Promise<void> => {
      for (const logs of [PARTITIONS, 2, PARTITIONS, 2]) await setLogs(program, logs)
      isChanging = false
    }
    const changed = change()
    for (let round = 1; isChanging; round++) {
      const seen = await kv.transaction(async (tx) => {
        let sum = 0
        for await (const { value } of tx.scan<number>({ prefix: 'p/' })) sum += value
        for (let i = 0; i < PARTITIONS; i++) tx.put(keyIn(i, 'p/'), round)
        return sum
      })
      expect(seen).toBe(PARTITIONS * (round - 1))
    }
    await changed
    expect(commits.flatMap(({ checks }) => checks).every(isStampedRange)).toBe(true)
  }))

test('a range of one partition passes the prepared writes of the others in its log', () =>
  runProgram('own intents', { logs: 2 }, async (program) => {
    const { clients, cluster, runtime } = program
    for (const { disk } of cluster.nodes) disk.syncDelayMs = 200
    const [first, second] = leadersOf(program).filter(({ group }) => group > 0)
    const groups = [first, second].map((log) => log?.states.groups[0] ?? expect.unreachable())
    const written = clients[0].batch(
      groups.map((group) => ({ put: keyIn(group - 1, 'p/'), value: 1 }))
    )
    const objections = new Set<string>()
    for (let ms = 0; ms < 700; ms += 10) {
      for (const log of [first, second].filter((one) => one !== undefined)) {
        const { stamp } = log.states
        const verdicts = log.states.groups.map((group) => {
          const range = { ...spanOfPrefix(utf8('p/')), partitions: partitionSetOf([group]), stamp }
          return objectionToRanges(log, [{ type: 'range', ...range }], undefined) ?? 'none'
        })
        objections.add(verdicts.join())
      }
      await runtime.sleep(10)
    }
    await written
    expect([...objections].sort()).toEqual(['blocked,none', 'moved,none', 'none,none'])
  }))

test('a leader vouches only for the partitions of its log', () =>
  runProgram('foreign partitions', { logs: 2 }, async (program) => {
    await program.clients[0].transaction((tx) => countIn(tx, 'p/'))
    const [log = expect.unreachable()] = leadersOf(program).filter(({ group }) => group > 0)
    const { groups, stamp } = log.states
    const objections = [groups, [1, 2, 3, 4]].map((scanned) => {
      const partitions = partitionSetOf(scanned)
      const ranges = [{ type: 'range', ...spanOfPrefix(utf8('p/')), partitions, stamp }] as const
      return objectionToRanges(log, ranges, undefined)
    })
    expect(objections).toEqual([undefined, 'ended'])
  }))

test('after a merge, a phantom is found in every partition', async () => {
  await runProgram('after a merge', { logs: 2, changesLogs: true }, async (program) => {
    const [kv, writer] = program.clients
    await kv.transaction((tx) => countIn(tx, 'p/'))
    await setLogs(program, 1)
    for (let partition = 0; partition < PARTITIONS; partition++) {
      const attempts = await kv.transaction(async (tx) => {
        tx.put('count', await countIn(tx, 'p/'))
        if (tx.attempt === 1) await writer.put(keyIn(partition, 'p/'), 1)
        return tx.attempt
      })
      expect(attempts).toBe(2)
    }
  })
})

test('the flush of a Redis database repeats a scan of its keys', async () => {
  await runProgram('flush', { logs: 1 }, async ({ clients: [kv, writer], cluster }) => {
    await writer.put(keyIn(0, 'redis:0:'), 1)
    const operation = { type: 'flush-sections', sections: [sectionOf(0, 'spread')] } as const
    const flush = { kind: 'mutate', group: 1, operation } as const
    const node = cluster.nodes[0]?.server?.localClient ?? expect.unreachable()
    const seen: number[] = []
    await kv.transaction(async (tx) => {
      seen.push(await countIn(tx, 'redis:0:'))
      if (tx.attempt === 1)
        await new Promise((resolve) => node.call(flush, { timeoutMs: 5_000 }, resolve))
      tx.put('count', 1)
    })
    expect(seen).toEqual([1, 0])
  })
})

test.each(['writes', 'only reads'])(
  'pending chunks outdate a scan of a callback that %s',
  (what) => {
    const limits = { redisInlineUnitsMax: 0, redisChunkRowsMax: 1 }
    return runProgram('chunks', { logs: 1, limits }, async (program) => {
      const {
        clients: [kv, writer],
        cluster,
        runtime
      } = program
      const { state } = homeLeader(cluster).replica
      // Group n has partition n - 1, so this is the next partition.
      const elsewhere = keyIn(state.group % PARTITIONS, 'elsewhere')
      const mset = ['mset', ...[...numbered('k', 100), 'z'].flatMap((key) => [key, 'v'])]
      const seen: number[] = []
      await kv.transaction(async (tx) => {
        // The range is in all partitions, so no request waits for the one that has the chunks.
        seen.push(await countIn(tx, { start: '{redis:0}z', end: '{redis:1}' }))
        if (tx.attempt === 1) {
          new Connection(cluster).send(mset)
          while (state.chunks.pending === undefined) await runtime.sleep(1)
          await writer.put(elsewhere, 'after the large write')
          expect(state.chunks.pending?.count).toBeGreaterThan(80)
        }
        if (what === 'writes') tx.put(elsewhere, seen.at(-1))
        else await tx.get(elsewhere)
      }, LONG)
      expect([seen[0], seen.at(-1)]).toEqual([0, 1])
    })
  }
)

test.each(['key', 'absent key', 'range'])('a read-only callback checks an earlier %s', (what) =>
  runProgram('read-only', { logs: 1 }, async ({ clients: [kv, writer] }) => {
    await writer.put(what === 'key' ? 'a' : 'c', 1)
    const attempts = await kv.transaction(async (tx) => {
      await (what === 'range' ? countIn(tx, 'a') : tx.get('a'))
      if (tx.attempt === 1) await writer.batch(['a', 'b'].map((put) => ({ put, value: 2 })))
      await tx.get('b')
      if (tx.attempt === 1 && what !== 'key') await writer.delete('a')
      return tx.attempt
    })
    expect(attempts).toBe(2)
  })
)

test('within a log, only the written partitions apply a commit, and one stores it', async () => {
  await runProgram('entry', { logs: 1 }, async (program) => {
    const [kv, writer] = program.clients
    const keys = Array.from({ length: PARTITIONS }, (_, i) => keyIn(i, 'k'))
    await writer.batch(keys.map((put) => ({ put, value: 1 })))
    const figures = () => statesOf(program).map((it) => [it.applied.index, it.sessions.count])
    const before = figures()
    await kv.transaction(async (tx) => {
      await Promise.all([tx.getMany(keys), countIn(tx, 'k')])
      for (const key of keys.slice(0, 2)) tx.put(key, 2)
    })
    const gains = figures().map((now, i) => now.map((n, j) => n - (before[i]?.[j] ?? 0)))
    expect(gains).toEqual([
      [1, 1],
      [1, 0],
      [0, 0],
      [0, 0]
    ])
  })
})

describe('a range intent of a log', () => {
  /** Runs `meanwhile` while a log has the intent of a transaction that cannot be decided yet. */
  async function whileHeld(
    meanwhile: (program: Program, log: ReturnType<typeof leadersOf>[number]) => unknown
  ): Promise<void> {
    await runProgram('intent', { logs: 2, changesLogs: true }, async (program) => {
      const { clients, cluster, runtime } = program
      for (const { disk } of cluster.nodes) disk.syncDelayMs = 200
      const committed = clients[0].transaction(async (tx) =>
        tx.put('count', await countIn(tx, 'p/'))
      )
      const holder = () => leadersOf(program).find(({ states }) => states.rangeIntents.size > 0)
      while (holder() === undefined) await runtime.sleep(1)
      await Promise.all([committed, meanwhile(program, holder() ?? expect.unreachable())])
    })
  }

  const otherGroupIn = ({ states }: ReturnType<typeof leadersOf>[number]): number =>
    states.groups.find((group) => !states.rangeIntents.values().some((one) => one === group)) ?? 0

  test('is stored once, and keeps writers out of the other partitions', async () => {
    await whileHeld(async ({ clients: [, writer] }, log) => {
      expect(log.states.partitions.map((it) => it.transactions.counts.parts).sort()).toEqual([0, 1])
      await writer.put(keyIn(otherGroupIn(log) - 1, 'p/'), 1)
      expect(log.states.rangeIntents.size).toBe(0)
    })
  })

  test('lets writes outside its range pass', async () => {
    await whileHeld((_, log) => {
      const { transactions } = log.states.get(otherGroupIn(log)) ?? expect.unreachable()
      const blockers = ['p', 'p/', 'p0'].map((key) => transactions.blockerOf(utf8(key)))
      expect(blockers.map(Boolean)).toEqual([false, true, false])
    })
  })

  test('delays a split, which then keeps new ones out', async () => {
    await whileHeld(async (_, log) => {
      const { members } = log.raft.configuration
      const logs = [{ partitions: log.states.groups.slice(1), members }]
      const split = { step: 'split', epoch: log.states.epoch + 1, logs } as const
      await new Promise<void>((resolve) => log.proposeChange(split, resolve))
      expect([log.states.size, log.awaitsSplit]).toEqual([2, true])
    })
  })
})
