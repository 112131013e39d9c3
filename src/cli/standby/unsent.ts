import { existsSync } from 'node:fs'
import { utf8 } from '../../base/protocol/bytes.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import { sectionOfKey } from '../../base/protocol/redis/databases.ts'
import { ignoring } from '../../client/calls/rejections.ts'
import { formatMomentCursor } from '../../client/operations/moments/moment-cursor.ts'
import { createBackup } from '../../layers/backup-files/create.ts'
import { bytesClient } from '../../layers/moments/bytes-client.ts'
import { type Cluster, cutOfAll, mapOf, recordedPresentOf } from '../../layers/moments/cluster.ts'
import { isCopied } from '../../layers/moments/record-kinds.ts'
import { InvalidOptions } from '../../node/options.ts'
import { isStandardOutput, withOutput } from '../data-files/output-file.ts'
import { formatBatch } from '../keys/watch-output.ts'
import { formatCount, isoTime } from '../progress.ts'
import type { Invocation } from '../result.ts'
import type { UserDifference } from './unsent-users.ts'

interface Unsent {
  /** Undefined if the history no longer has them all. */
  readonly changes: number | undefined
  readonly file: string | undefined
  /** A full backup, for what a list of changes cannot show. */
  readonly backup: string | undefined
}

const FORMAT = { isJson: true, isBase64url: false, hasTimes: true }
const BACKUP_SUFFIX = '.backup'
const USERS_SUFFIX = '.users'

/** An earlier file may be the only copy of its changes. */
export function checkUnsentPath({ values }: Invocation): void {
  const path = values.get('unsent') as string | undefined
  if (path === undefined) return
  if (
    isStandardOutput(path) ||
    ['', BACKUP_SUFFIX, USERS_SUFFIX].some((end) => existsSync(path + end))
  )
    throw new InvalidOptions(`--unsent: ${path} is in use; name a new file`)
}

export const unsentPathOf = ({ values }: Invocation): string =>
  String(values.get('unsent') ?? `unsent-${isoTime(Date.now()).replaceAll(':', '')}.jsonl`)

/** Returns the name of the new file, which is next to `file`. */
export async function saveUsers(file: string, all: readonly UserDifference[]): Promise<string> {
  const lines = all.map((difference) => `${JSON.stringify(difference)}\n`)
  await withOutput(file + USERS_SUFFIX, (write) => write(utf8(lines.join(''))))
  return file + USERS_SUFFIX
}

/** Saves what a sealed cluster has changed after `stamp`, as `keymesh changes --json` would. */
export async function saveUnsent(
  file: string,
  cluster: Cluster,
  stamp: Stamp | undefined
): Promise<Unsent> {
  const { context, signal } = cluster
  const listed = await listChanges(cluster, stamp, file).catch(ignoring('compacted'))
  if (listed && !listed.hasRedisKeys) return { changes: listed.changes, file, backup: undefined }
  const [map, backup] = [mapOf(cluster), file + BACKUP_SUFFIX]
  const options = { ...cutOfAll(cluster), cluster: map.clusterId, map, signal }
  await withOutput(backup, (write) => createBackup(context, options, write))
  return { changes: listed?.changes, file: listed ? file : undefined, backup }
}

export function describeUnsent({ changes, file, backup }: Unsent): string {
  if (changes === undefined)
    return `the history lacks the unsent changes; saved all keys to ${backup}`
  const more = backup === undefined ? '' : `, and all keys with their Redis values to ${backup}`
  return `saved ${formatCount(changes, 'unsent change')} to ${file}${more}`
}

async function listChanges(cluster: Cluster, since: Stamp | undefined, file: string) {
  const { context, timeoutMs, signal } = cluster
  const upTo = await recordedPresentOf(cluster)
  if (since === undefined || upTo === undefined || upTo < since) return undefined
  const cursorOf = (stamp: Stamp): string => formatMomentCursor(mapOf(cluster), stamp)
  const range = { prefix: '', from: cursorOf(since), until: cursorOf(upTo), signal }
  return await withOutput(file, async (write) => {
    let [changes, hasRedisKeys] = [0, false]
    for await (const batch of bytesClient(context, timeoutMs).changes(range)) {
      if (batch.type !== 'changes') continue
      const events = batch.events.filter(({ keyBytes }) => isCopied({ key: keyBytes }))
      if (events.length === 0) continue
      changes += events.length
      hasRedisKeys ||= events.some(
        ({ type, keyBytes }) => type === 'put' && sectionOfKey(keyBytes) !== undefined
      )
      for (const text of formatBatch({ ...batch, events }, FORMAT)) await write(utf8(text))
    }
    return { changes, hasRedisKeys }
  })
}
