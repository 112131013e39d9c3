import process from 'node:process'
import { createInterface } from 'node:readline'
import { fetchFullMap, importUsers } from '../../auth/administration.ts'
import { readChain } from '../../backup/file-reader.ts'
import { type Batches, mapBatches } from '../../backup/merge.ts'
import { RedisPlacements } from '../../backup/redis-placements.ts'
import { Restorer } from '../../backup/restore.ts'
import { quoteKey, type Selection, select, selectionOf } from '../../backup/selection.ts'
import { policyOf } from '../../protocol/access/policy.ts'
import type { BackupRecord } from '../../protocol/backup/records.ts'
import { equalBytes } from '../../protocol/bytes.ts'
import { errorOf, failure } from '../../protocol/errors.ts'
import type { RequestRouter } from '../../routing/request-router.ts'
import { InvalidOptions } from '../../server/options.ts'
import { awaitEnforcement } from '../access/changes.ts'
import type { ConnectionSettings } from '../client-settings.ts'
import { withRouter } from '../connection.ts'
import { sinkFor } from '../log-sink.ts'
import { printMessage } from '../output.ts'
import { formatCount, withProgress } from '../progress.ts'
import { type CommandResult, EXIT, type Invocation } from '../result.ts'
import { escapeControls } from '../table.ts'
import { incomplete } from './incomplete.ts'
import { type Chain, InputFiles, readersOf, requireComplete } from './input-files.ts'
import { STANDARD_STREAM } from './output-file.ts'
import { readPrefix, targetOf } from './target.ts'

interface Job extends Invocation {
  readonly chain: Chain
  readonly selection: Selection
  readonly restorer: Restorer
}

interface Totals {
  restored: number
  expired: number
  deleted: number
  users: Uint8Array | undefined
}

const DECLINED: CommandResult = {
  json: () => ({ restored: 0, expired: 0, deleted: 0, users: false }),
  plain: () => 'nothing was changed',
  exitCode: EXIT.no
}

/** `keymesh restore FILE...`. The files are read completely before the first write. */
export async function restore(invocation: Invocation): Promise<CommandResult> {
  const { args, values, connection, signal } = invocation
  const [prefix, toPrefix] = [readPrefix(values, 'prefix'), readPrefix(values, 'toPrefix')]
  await using inputs = new InputFiles(signal)
  const chain = newestChain(await inputs.chainsOf(await inputs.openAll(args)))
  const { header } = chain.newest
  const selection = selectionOf(header.prefix, prefix, toPrefix)
  return await withRouter(connection, signal, async (router) => {
    const target = { ...targetOf(router, invocation), prefix: selection.to }
    const restorer = new Restorer(router, target)
    const job = { ...invocation, chain, selection, restorer }
    const placements = new RedisPlacements()
    const planned = await readRecords(job, 'checking', async (records) => {
      for await (const batch of records) {
        signal.throwIfAborted()
        for (const record of batch) if (record.type === 'put') placements.add(record)
      }
    })
    const users = usersToRestore(job, planned)
    if (prefix?.length && planned.restored + planned.expired + planned.deleted === 0) {
      const message = `the backup has no key that begins with ${quoteKey(prefix)}`
      throw errorOf(failure('not_found', message))
    }
    if (planned.deleted > 0 && !(await confirmDeletion(job, planned.deleted))) return DECLINED
    for (const warning of await placements.apply(router, target.timeoutMs)) printMessage(warning)
    await restorer.begin(header)
    try {
      const totals = await readRecords(job, 'restoring', (records) => restorer.write(records))
      if (users !== undefined)
        await restoreUsers(router, users, { ...connection, timeoutMs: target.timeoutMs })
      return resultOf({ ...totals, users }, new Date(header.time).toISOString())
    } catch (error) {
      throw incomplete('restore', error, signal)
    }
  })
}

/**
 * Returns the newest chain of backups. There are several chains if `--since` ever had to write a
 * full backup, which starts a new chain.
 */
function newestChain(chains: readonly Chain[]): Chain {
  const chain = chains.at(-1) as Chain
  const { name, header } = chain.newest
  requireComplete(chain)
  for (const { newest: older } of chains.slice(0, -1)) {
    if (
      older.header.cluster !== header.cluster ||
      !equalBytes(older.header.prefix, header.prefix)
    ) {
      throw new InvalidOptions(
        `${older.name} and ${name} are backups of different clusters or prefixes; restore ` +
          'one at a time'
      )
    }
    printMessage(`skipping ${older.name}, because ${name} is newer and does not build on it`)
  }
  return chain
}

/** Passes the records of the restore to `consume`, and counts them. */
function readRecords(
  { chain, selection, restorer, values, connection }: Job,
  label: string,
  consume: (records: Batches<BackupRecord>) => Promise<void>
): Promise<Totals> {
  return withProgress({ label, isQuiet: connection.isQuiet }, async (progress) => {
    const readers = await readersOf(chain)
    const size = chain.files.reduce((sum, file) => sum + file.size, 0)
    const selected = select(readChain(readers), selection)
    const all = values.get('deleteOthers') === true ? restorer.withDeletions(selected) : selected
    const totals: Totals = { restored: 0, expired: 0, deleted: 0, users: undefined }
    const counted = mapBatches(all, (batch) => {
      addTo(totals, batch, Date.now())
      progress.keys = totals.restored
      progress.bytes = readers.reduce((sum, { bytesRead }) => sum + bytesRead, 0)
      progress.fraction = progress.bytes / size
      return batch
    })
    await consume(counted)
    return { ...totals, users: readers.at(-1)?.users }
  })
}

function addTo(totals: Totals, records: readonly BackupRecord[], now: number): void {
  for (const record of records) {
    if (record.type === 'delete') totals.deleted++
    if (record.type !== 'put') continue
    if (record.expiresAt !== undefined && record.expiresAt <= now) totals.expired++
    else totals.restored++
  }
}

/** A restore of selected keys leaves the users alone, unless `--with-users` is given. */
function usersToRestore({ values, chain }: Job, { users }: Totals): Uint8Array | undefined {
  if (values.get('withUsers') !== true) {
    return values.has('prefix') || values.has('toPrefix') ? undefined : users
  }
  if (users !== undefined) return users
  throw new InvalidOptions(`--with-users: ${chain.newest.name} was written without users`)
}

async function confirmDeletion(job: Job, count: number): Promise<boolean> {
  const { args, values, selection, connection, signal } = job
  const below = selection.to.length === 0 ? '' : ` below ${quoteKey(selection.to)}`
  const keys = `${formatCount(count, 'key')}${below} not found in the backup`
  if (values.get('yes') === true) {
    if (!connection.isQuiet) printMessage(`deleting ${keys}`)
    return true
  }
  if (!process.stdin.isTTY || args.includes(STANDARD_STREAM)) {
    throw new InvalidOptions(
      `--delete-others would delete ${keys}. Nothing was changed; add --yes to confirm`
    )
  }
  sinkFor(2).write(`Delete ${escapeControls(keys)}? [y/N] `)
  const lines = createInterface({ input: process.stdin, signal })
  const { value: answer = '' } = await lines[Symbol.asyncIterator]().next()
  lines.close()
  signal.throwIfAborted()
  return /^y(es)?$/i.test(answer.trim())
}

async function restoreUsers(
  router: RequestRouter,
  users: Uint8Array,
  connection: ConnectionSettings
): Promise<void> {
  // Read the policy first, because importing the users may invalidate this client's own token.
  const before = await fetchFullMap(router, connection.timeoutMs)
  await importUsers(router, users, connection.timeoutMs)
  await awaitEnforcement(router, connection)
  if (policyOf(before).isEnabled || connection.isQuiet) return
  printMessage(
    'this cluster still serves callers without a token; to refuse them, run "keymesh auth enable"'
  )
}

function resultOf({ restored, expired, deleted, users }: Totals, time: string): CommandResult {
  const facts = [
    `restored ${formatCount(restored, 'key')}${users ? ' and the users' : ''} as of ${time}`,
    ...(expired > 0 ? [`${formatCount(expired, 'key')} expired since then`] : []),
    ...(deleted > 0 ? [`deleted ${formatCount(deleted, 'other key')}`] : [])
  ]
  return {
    json: () => ({ restored, expired, deleted, users: users !== undefined, time }),
    plain: () => facts.join('; '),
    exitCode: EXIT.done
  }
}
