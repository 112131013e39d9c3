import { execFile } from 'node:child_process'
import process from 'node:process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { UserError } from '../../cluster/arguments.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import { loadHash } from '../../src/base/protocol/partitioning.ts'
import { NODES } from '../compare/options.ts'
import { whole } from '../rig/figures.ts'
import { startRestartable } from '../rig/keymesh.ts'
import { storeKeys } from '../rig/stored-keys.ts'
import { atMost, type Verdict } from '../rig/verdicts.ts'
import { type HistoryOptions, SET_HISTORY } from './options.ts'
import type { SnapshotScan } from './snapshot-reader.ts'

const READER = fileURLToPath(new URL('snapshot-reader.ts', import.meta.url))
const CLIENT_MIB_MAX = 200

export async function measureSnapshot(
  sandbox: Sandbox,
  { partitions, snapshotKeys: count }: HistoryOptions
): Promise<Verdict> {
  const cluster = await startRestartable(sandbox, 'snapshot', { nodes: NODES, partitions })
  await cluster.stop()
  await loadHash()
  await storeKeys(cluster.directories, { count, partitions })
  await cluster.restartExited()
  await cluster.run(...SET_HISTORY)
  const { stdout } = await promisify(execFile)(process.execPath, [READER, ...cluster.seeds])
  const { keys, seconds, peakMiB } = JSON.parse(stdout) as SnapshotScan
  if (keys !== count) throw new UserError(`the snapshot has ${keys} keys; expected ${count}`)
  const what = `client with a snapshot of ${whole(keys)} keys, at ${whole(keys / seconds)}/s`
  return atMost(what, peakMiB, CLIENT_MIB_MAX, 'MiB')
}
