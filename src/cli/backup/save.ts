import { existsSync, realpathSync } from 'node:fs'
import { dirname, relative } from 'node:path'
import { errorMessage } from '../../base/platform/errors.ts'
import { equalBytes, utf8, utf8Text } from '../../base/protocol/bytes.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import type { ClusterId } from '../../base/protocol/ids.ts'
import { fetchFullMap } from '../../client/auth/administration.ts'
import { hasCode, isTemporary } from '../../client/calls/promises.ts'
import {
  type BackupOptions,
  createBackup,
  hasUsers,
  UNKNOWN_USERS,
  usersIn
} from '../../layers/backup-files/create.ts'
import type { BackupHeader } from '../../layers/backup-files/file-format.ts'
import { usersOf } from '../../layers/backup-files/file-reader.ts'
import {
  defaultPrefixOf,
  describeScope,
  isSameScope,
  keyPrefixOf,
  type Scope
} from '../../layers/backup-files/scope.ts'
import { quoteKey } from '../../layers/loading/selection.ts'
import { type Cluster, describeStore, storeAround } from '../../layers/loading/stores/locate.ts'
import { bytesClient } from '../../layers/moments/bytes-client.ts'
import { descriptorKey } from '../../layers/tables/catalogue.ts'
import { InvalidOptions } from '../../node/options.ts'
import { type Chain, InputFiles, readersOf } from '../data-files/input-files.ts'
import { isStandardOutput, type Write, withOutput } from '../data-files/output-file.ts'
import { sinkFor } from '../log-sink.ts'
import { printMessage } from '../output.ts'
import { withProgress } from '../progress.ts'
import { type CommandResult, type Invocation, STREAMED, type StreamedResult } from '../result.ts'
import type { SettingValues } from '../settings.ts'
import { stampOf } from './moment.ts'
import { readScope, storePrefixOf } from './names.ts'
import { recordBackup } from './record.ts'
import { type FileReport, reportJson, reportLine } from './report.ts'
import { readPrefix, type Target, withTarget } from './target.ts'

interface Job {
  readonly path: string
  readonly prefix: Uint8Array
  readonly scope: Scope | undefined
  readonly wantsUsers: boolean
  readonly chain: Chain | undefined
}

/** `keymesh backup FILE`. */
export async function backup(invocation: Invocation): Promise<CommandResult | StreamedResult> {
  const { args, values } = invocation
  const [path = ''] = args
  if (path === '')
    throw new InvalidOptions('the file name is empty; give a path, or - for standard output')
  if (values.has('keep')) throw new InvalidOptions('--keep needs --every or --follow')
  if (values.has('fullEvery')) throw new InvalidOptions('--full-every needs --every or --follow')
  if (values.has('at') && values.has('since'))
    throw new InvalidOptions('--at and --since cannot be combined; only a full backup has --at')
  const result = await saveTo(path, invocation, values.get('since') as string | undefined)
  if (!isStandardOutput(path)) return result
  // Standard output carries the backup, so the report goes to standard error.
  sinkFor(2).write(`${values.get('json') ? JSON.stringify(result.json()) : result.plain()}\n`)
  return STREAMED
}

/**
 * An incremental backup, which builds on `since`, keeps the prefix, scope and users of that one.
 */
export async function saveTo(
  path: string,
  invocation: Invocation,
  since?: string
): Promise<CommandResult> {
  const { values, signal } = invocation
  await using inputs = new InputFiles(signal)
  const [chain] = await inputs.chainsOf(await inputs.openAll(since === undefined ? [] : [since]))
  const { prefix, scope } = readSelection(values, chain?.newest.header)
  let wantsUsers = isAllKeys({ prefix, scope }) && !values.has('prefix')
  for (const file of chain?.files ?? []) wantsUsers ||= (await usersOf(file)) !== undefined
  const job = { path, prefix, scope, wantsUsers, chain }
  if (chain !== undefined) checkBase(chain, job)
  const report = await withOutput(path, (write) => run(job, invocation, write))
  if (isAllKeys(job) && !values.has('at'))
    await recordBackup(invocation, () => report.header.time - (report.header.clockOffsetMs ?? 0))
  return { json: () => reportJson(report), plain: () => reportLine(report) }
}

export function readSelection(values: SettingValues, earlier?: BackupHeader) {
  const scope = readScope(values) ?? earlier?.scope
  const prefix =
    readPrefix(values, 'prefix') ?? earlier?.prefix ?? utf8(scope ? defaultPrefixOf(scope) : '')
  if (scope !== undefined) storePrefixOf(prefix)
  return { prefix, scope }
}

const isAllKeys = ({ prefix, scope }: Pick<Job, 'prefix' | 'scope'>): boolean =>
  prefix.length === 0 && scope === undefined

function run(job: Job, invocation: Invocation, write: Write): Promise<FileReport> {
  const { values, connection, signal } = invocation
  const at = values.get('at') as string | undefined
  const { prefix, scope } = job
  return withTarget(invocation, async (target) => {
    const { context, timeoutMs } = target
    const cluster = { kv: bytesClient(context, timeoutMs), call: { signal } }
    const base = await baseOf(job, target.cluster)
    const past = at === undefined ? undefined : { stamp: await stampOf(target, at) }

    if (scope !== undefined && !base && !past) await requireStored(cluster, prefix, scope)
    if (scope === undefined && hasSection(prefix)) await warnAboutPart(cluster, prefix)
    const users = await readUsers(job, invocation, target)
    const report = await withProgress({ label: 'saving', ...connection }, async (progress) => {
      const onProgress = (keys: number, total: number): void => {
        progress.keys = keys
        progress.fraction = total > 0 ? keys / total : undefined
      }
      const options = { ...target, ...past, prefix, scope, base, users, onProgress }
      const summary = await createBackup(context, options, (bytes) => {
        progress.bytes += bytes.length
        return write(bytes)
      })
      const name = isStandardOutput(job.path) ? 'standard output' : job.path
      return { ...summary, name, size: progress.bytes, hasUsers: hasUsers(users) }
    })
    // The only other key is the marker of the store.
    if (scope !== undefined && past && report.keys <= 1) {
      const message = `there was no ${describeScope(scope)} below ${quoteKey(prefix)} at that time`
      throw errorOf(failure('not_found', message))
    }
    if (scope === undefined && report.keys === 0) await warnAboutEmptyBackup(cluster, prefix)
    return report
  })
}

/** Without `--with-users`, a backup needs neither an admin nor the system group. */
async function readUsers(
  { wantsUsers }: Job,
  invocation: Invocation,
  { router, timeoutMs }: Target
) {
  const withUsers = invocation.values.get('withUsers') === true
  if (!wantsUsers && !withUsers) return undefined
  try {
    return usersIn(await fetchFullMap(router, timeoutMs), withUsers)
  } catch (error) {
    if (withUsers || !(hasCode(error, 'forbidden') || isTemporary(error))) throw error
    printMessage(`the backup will lack the users: ${errorMessage(error)}`)
    return invocation.connection.token === undefined ? undefined : UNKNOWN_USERS
  }
}

/** Rejects with `not_found`, so that a mistyped name does not replace an earlier backup. */
async function requireStored({ kv, call }: Cluster, prefix: Uint8Array, scope: Scope) {
  const store = kv.namespace(prefix)
  const { kind, name } = scope
  if (kind === 'folder') {
    for await (const _ of store.scan({ prefix: keyPrefixOf(scope), limit: 1, ...call })) return
  } else if (await store.has(kind === 'table' ? descriptorKey(name) : keyPrefixOf(scope), call)) {
    return
  }
  const advice = `see "keymesh ${kind === 'table' ? 'table' : 'files'} list"`
  const message = `there is no ${describeScope(scope)} below ${quoteKey(prefix)}; ${advice}`
  throw errorOf(failure('not_found', message))
}

/**
 * Whether the prefix may name a section of a store, as `files/m/` does. Looking for a store around
 * every prefix would fill the audit log with the refused reads of users who may read only theirs.
 */
const hasSection = (prefix: Uint8Array): boolean => /\b[a-z](\/|$)/.test(utf8Text(prefix) ?? '')

async function warnAboutPart(cluster: Cluster, prefix: Uint8Array): Promise<void> {
  const store = await storeAround(cluster, prefix)
  if (store === undefined || utf8(store.prefix).length === prefix.length) return
  printMessage(
    `${quoteKey(prefix)} is only a part of ${describeStore(store)}; ${store.layer.advice}`
  )
}

async function warnAboutEmptyBackup(cluster: Cluster, prefix: Uint8Array): Promise<void> {
  const reason = prefix.length > 0 ? `no key begins with ${quoteKey(prefix)}` : 'there is no key'
  printMessage(`the backup is empty: ${reason}`)
  if (!hasSection(prefix)) await warnAboutPart(cluster, prefix)
}

function checkBase({ files, newest }: Chain, { path, prefix, scope }: Job): void {
  const { prefix: saved, scope: own } = newest.header
  if (scope !== undefined && !isSameScope(own, scope)) {
    throw new InvalidOptions(`${newest.name} is not a backup of the ${describeScope(scope)}`)
  }
  if (!equalBytes(saved, prefix)) {
    throw new InvalidOptions(
      `--prefix is ${quoteKey(prefix)}, but ${newest.name} has the prefix ${quoteKey(saved)}`
    )
  }
  if (!existsSync(path)) return
  const target = realpathSync(path)
  if (files.some((file) => existsSync(file.path) && realpathSync(file.path) === target)) {
    throw new InvalidOptions(`${path} cannot be overwritten, because the new backup builds on it`)
  }
}

/**
 * Returns the base of an incremental backup, or undefined for a full backup. If the earlier backups
 * cannot be used, prints the reason.
 */
async function baseOf({ chain, path }: Job, cluster: ClusterId): Promise<BackupOptions['base']> {
  if (chain === undefined) return undefined
  const { newest } = chain
  const problem =
    newest.header.cluster === cluster ? chain.problem : `${newest.name} is from another cluster`
  if (problem === undefined) {
    return { chain: await readersOf(chain), path: relative(dirname(path), newest.path) }
  }
  printMessage(`writing a full backup instead of an incremental one: ${problem}`)
  return undefined
}
