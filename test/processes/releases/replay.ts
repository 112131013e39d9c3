import { join } from 'node:path'
import { spawn } from '../../../src/base/platform/coroutine.ts'
import { isError } from '../../../src/base/platform/errors.ts'
import { OLD_STORES } from '../../../src/core/migration/stores/old-stores.ts'
import { LogReplay } from '../../../src/core/recovery/log-replay.ts'
import { openSource, replicasOf } from '../../../src/core/recovery/recovery-source.ts'
import { openState } from '../../../src/core/replication/stored-states.ts'
import type { StateMachine } from '../../../src/core/state/state-machine.ts'
import { openFiles } from '../../../src/core/storage/disk/files.ts'
import { openSafeLevel } from '../../../src/core/storage/leveldb/repair/safe-level.ts'
import { type ResolutionCounts, resolveAll } from '../../../src/core/two-phase-commit/recovery.ts'

/** The effect of the log entries that a node had not flushed when it was killed. */
export interface Replay {
  /** For each group, its applied index and its digest. */
  readonly digests: Readonly<Record<number, string>>
  /** The transactions that are then unfinished, by the outcome that a recovery gives them. */
  readonly unfinished: ResolutionCounts
}

function fatal(fault: Error): never {
  throw fault
}

/** Changes the store of the data directory `name`. */
export async function replay(name: string): Promise<Replay> {
  const [disk, valueDisk] = [openFiles(join(name, 'log')), openFiles(join(name, 'state'))]
  const store = await openSafeLevel(join(name, 'state'), { migration: OLD_STORES })
  const source = openSource({ name, disk, store, valueDisk }, fatal)
  const replicas = [...replicasOf(source.map, [source]).values()].flat().map(async (replica) => {
    const state = await new Promise<StateMachine | Error>((done) =>
      spawn(openState(source, replica.group), done)
    )
    if (isError(state)) throw state
    return { ...replica, state }
  })
  const logs = new LogReplay(await Promise.all(replicas))
  while (logs.step());
  const digests = Object.fromEntries(
    Array.from(logs.states, ([group, state]) => [group, `${state.applied.index} ${state.digest()}`])
  )
  const unfinished = resolveAll(logs.states, logs.decisions)
  await new Promise<void>((done) => source.cache.close(done))
  return { digests, unfinished }
}
