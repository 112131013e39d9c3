import type { Disk } from '../../../src/base/platform/disk.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { logOf } from '../../../src/base/protocol/cluster/log-placement.ts'
import { type GroupId, groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import { readMap } from '../../../src/core/mesh/identity/identity.ts'
import type { Recovery } from '../../../src/core/recovery/recovery.ts'
import { openLog } from '../../../src/core/storage/log/log.ts'
import { readOnlyDisk } from '../../../src/core/storage/log/log-recovery.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { PARTITIONS, RecoveryFixture } from './recovery-fixture.ts'

// The cluster is lost during transactions that write one value to two partitions. The expected
// state is derived from the surviving log, independently of the recovery code.

const PAIRS = 6
const groupOf = (key: string): GroupId => groupOfPartition(partitionOf(utf8(key), PARTITIONS))

/** Pairs of keys in different partitions. */
const KEYS: readonly (readonly [string, string])[] = Array.from({ length: PAIRS }, (_, i) => {
  const first = `a${i}`
  for (let n = 0; ; n++) {
    const second = `b${i}-${n}`
    if (groupOf(second) !== groupOf(first)) return [first, second]
  }
})

export interface Trial {
  readonly recovery: Recovery
  /** The violations found. */
  readonly faults: readonly string[]
}

/** Returns the entries in the log of each group as one string. */
function logsOf(disk: Disk): ReadonlyMap<GroupId, string> {
  const log = openLog(readOnlyDisk(disk))
  const texts = new Map(
    log.groups().flatMap(({ group, replica, start: { snapshot, lastIndex, stable } }) => {
      if (replica === 0 || lastIndex === snapshot.index) return []
      const entries = stable.entries(snapshot.index + 1, lastIndex + 1, Number.POSITIVE_INFINITY)
      const text = entries.map(({ data }) => Buffer.from(data).toString('latin1')).join('\n')
      return [[group, text] as const]
    })
  )
  const placements = readMap(disk)?.placements ?? []
  return new Map(placements.map((one) => [one.group, texts.get(logOf(one)) ?? '']))
}

/** Kills all nodes during writes and recovers from the disk of one. */
export function runTrial(seed: string, logCount = PARTITIONS): Trial {
  const fixture = new RecoveryFixture(seed, 3, logCount)
  const random = fixture.sim.random.fork('trial')
  fixture.boot(1, 2, 3)
  const clients = [fixture.client(1, 2, 3), fixture.client(3, 2, 1)]
  let count = 0
  const write = (client: SimulatedClient): void => {
    const value = utf8(`<${++count}>`)
    const keys = KEYS[random.below(PAIRS)] ?? ['', '']
    const next = (): void => {
      client.process.timers.after(random.below(30), () => write(client))
    }
    const put = (key: string) => ({ type: 'put', key: utf8(key), value }) as const
    const writes = keys.map(put)
    client.call({ kind: 'transact', checks: [], writes }, 5_000, next)
  }
  for (const client of clients) for (let i = 0; i < 2; i++) write(client)
  fixture.run(100 + random.below(1_200))
  const survivor = 1 + random.below(3)
  const name = `node${survivor}`
  const others = ['node1', 'node2', 'node3'].filter((other) => other !== name)
  const ways = random.below(4)
  if (ways === 0) fixture.network.partition([name], others)
  if (ways === 1) fixture.network.partition([name], others.slice(1), 'one')
  if (ways === 2) fixture.node(survivor).kill()
  if (ways < 3) fixture.run(random.below(3_000))
  for (const client of clients) client.process.end()
  for (const node of fixture.nodes) node.kill()
  const logs = logsOf(fixture.node(survivor).disk)
  const recovery = fixture.recover(survivor)
  if (recovery instanceof Error) throw recovery
  fixture.boot(survivor)
  return { recovery, faults: faultsIn(fixture, fixture.client(survivor), logs) }
}

function faultsIn(
  fixture: RecoveryFixture,
  client: SimulatedClient,
  logs: ReadonlyMap<GroupId, string>
): readonly string[] {
  const faults: string[] = []
  for (const { server } of fixture.nodes) {
    for (const { group, state } of server?.nodeReplicas.replicas() ?? []) {
      const { parts, records } = state.transactions.counts
      if (parts + records > 0) faults.push(`group ${group} has ${parts} parts, ${records} records`)
    }
  }
  for (const [first, second] of KEYS) {
    const values = [fixture.get(client, first), fixture.get(client, second)] as const
    // The values may differ only if one part of the later transaction is missing from the log.
    const hasSecond = values[1] === undefined || logs.get(groupOf(first))?.includes(values[1])
    const hasFirst = values[0] === undefined || logs.get(groupOf(second))?.includes(values[0])
    if (values[0] !== values[1] && hasFirst && hasSecond) {
      faults.push(`${first} is ${values[0]} and ${second} is ${values[1]}, but both are logged`)
    }
    for (const key of [first, second]) {
      const written = fixture.put(client, key, 'new')
      if (typeof written === 'string') faults.push(`${key} cannot be written: ${written}`)
    }
  }
  return faults
}
