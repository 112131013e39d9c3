import process from 'node:process'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import { DATABASES } from '../../base/protocol/redis/databases.ts'
import { toByteString, toBytes } from '../../client/redis/byte-string.ts'
import type { RedisKey } from '../../client/redis/key-layout.ts'
import { RemoteRedis } from '../../client/redis/remote-call.ts'
import { type ByteString, ReplyError } from '../../client/redis/reply.ts'
import { InvalidOptions } from '../../node/options.ts'
import { readTlsOptions } from '../client-tls.ts'
import { withRouter } from '../connection.ts'
import { incomplete } from '../incomplete.ts'
import { parseKeyPart } from '../input.ts'
import { printMessage } from '../output.ts'
import { formatCount, type Progress, withProgress } from '../progress.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { formatCell } from '../table.ts'
import { isUnsupportedCommand, SourceConnection } from './source-connection.ts'
import { parseSourceUrl } from './source-url.ts'
import { type FieldExpiries, scanPages, writesOf } from './source-values.ts'
import { writeValue } from './value-writer.ts'

const KEYS_IN_FLIGHT_MAX = 64
/** Redis has 16 by default. The limit matters only for a proxy that accepts any SELECT. */
const SOURCE_DATABASES_MAX = 1_024

/** `keymesh import [--from] URL` */
export async function importRedis(invocation: Invocation): Promise<CommandResult> {
  const { args, values, connection, signal } = invocation
  if (
    (args[0] !== undefined && values.get('from') !== undefined) ||
    values.get('key') !== undefined ||
    values.get('format') !== undefined ||
    values.get('strings') === true
  ) {
    throw new InvalidOptions('--from cannot be combined with FILE, --key, --format or --strings')
  }
  const address = parseSourceUrl(String(values.get('from') ?? args[0]), process.env.REDISCLI_AUTH)
  const dryRun = values.get('dryRun') === true
  const tls = await readTlsOptions(connection)
  using source = new SourceConnection(address, tls, connection.timeoutMs, signal)
  try {
    await source.logIn(address.credentials)
    const info = await readInfo(source)
    if (dryRun) return await new Importer(invocation, source, undefined).run(address.database, info)
    return await withRouter(connection, signal, (router) => {
      // Refuse to import a cluster into itself: a large key would be deleted before all of it has
      // been read.
      if (info.includes(`keymesh_cluster_id:${router.view?.map.clusterId}`)) {
        throw new InvalidOptions(
          '--from points to the destination cluster; give the URL of the Redis server to copy ' +
            'from'
        )
      }
      return new Importer(invocation, source, new RemoteRedis(router)).run(address.database, info)
    })
  } catch (error) {
    if (!(error instanceof ReplyError)) throw error
    throw errorOf(failure('unavailable', `${source.name} replied: ${error.message}`))
  }
}

/**
 * Returns '' if INFO is refused, as it is for a read-only Redis user. The import works without it.
 */
async function readInfo(source: SourceConnection): Promise<string> {
  try {
    return await source.call('info')
  } catch (error) {
    const isForbidden = error instanceof ReplyError && error.code === 'NOPERM'
    if (!isForbidden && !isUnsupportedCommand(error)) throw error
    printMessage(`${source.name} refuses INFO, so the import cannot check for functions or shards`)
    return ''
  }
}

class Importer {
  readonly #invocation: Invocation
  readonly #source: SourceConnection
  /** Undefined in a dry run. */
  readonly #target: RemoteRedis | undefined
  readonly #prefix: ByteString
  readonly #toPrefix: ByteString
  readonly #expiries: FieldExpiries = { isSupported: true, count: 0 }
  #keys = 0
  #failed = 0
  #isComplete = true

  constructor(invocation: Invocation, source: SourceConnection, target: RemoteRedis | undefined) {
    this.#invocation = invocation
    this.#source = source
    this.#target = target
    const prefix = String(invocation.values.get('prefix') ?? '')
    const toPrefix = String(invocation.values.get('toPrefix') ?? prefix)
    this.#prefix = toByteString(parseKeyPart('--prefix', prefix, false))
    this.#toPrefix = toByteString(parseKeyPart('--to-prefix', toPrefix, false))
  }

  async run(onlyDatabase: number | undefined, info: string): Promise<CommandResult> {
    if (/^cluster_enabled:1/m.test(info))
      this.#leaveOut('the other shards of its Redis Cluster; import from each primary')
    if (
      onlyDatabase === undefined &&
      this.#prefix === '' &&
      /^number_of_libraries:[1-9]/m.test(info)
    )
      this.#leaveOut('its function libraries; load them again with FUNCTION LOAD')
    const dryRun = this.#target === undefined
    const { isQuiet } = this.#invocation.connection
    await withProgress({ label: dryRun ? 'checking' : 'importing', isQuiet }, async (progress) => {
      const first = onlyDatabase ?? 0
      if (first > 0) await this.#source.call('select', first)
      await this.#copyDatabase(first, progress)
      if (onlyDatabase !== undefined) return
      for (let next = 1; next < SOURCE_DATABASES_MAX && (await this.#select(next)); next++) {
        if (next < DATABASES) await this.#copyDatabase(next, progress)
        else if ((await this.#source.call('dbsize')) !== '0')
          this.#leaveOut(`its database ${next}, because the last one here is ${DATABASES - 1}`)
      }
    })
    const [keys, failed] = [this.#keys, this.#failed]
    if (keys === 0 && this.#prefix.endsWith('*') && !isQuiet) {
      printMessage('--prefix is not a pattern; leave out the *')
    }
    const { count } = this.#expiries
    const fields = count === 0 ? '' : `, with ${formatCount(count, 'expiring hash field')}`
    const rest = fields + (failed === 0 ? '' : `; ${formatCount(failed, 'key')} failed`)
    const plain = `${dryRun ? 'would import' : 'imported'} ${formatCount(keys, 'key')}${rest}`
    return doneWith({ keys, failed, dryRun }, plain, failed === 0 && this.#isComplete)
  }

  #leaveOut(what: string): void {
    this.#isComplete = false
    printMessage(`the import from ${this.#source.name} leaves out ${what}`)
  }

  /** Returns false if the server has no such database. */
  async #select(database: number): Promise<boolean> {
    try {
      return (await this.#source.call('select', database)) === 'OK'
    } catch (error) {
      if (error instanceof ReplyError && error.code === 'ERR') return false
      throw error
    }
  }

  async #copyDatabase(database: number, progress: Progress): Promise<void> {
    for await (const page of scanPages(this.#source, 'scan')) {
      // Remove the duplicates that SCAN can return: copying a list twice at once would mix its
      // elements.
      const keys = new Set(page.filter((key) => key.startsWith(this.#prefix))).values()
      const work = async (): Promise<void> => {
        for (const key of keys) await this.#copyOrReport({ database, key })
      }
      await Promise.all(Array.from({ length: KEYS_IN_FLIGHT_MAX }, work))
      progress.keys = this.#keys
    }
  }

  async #copyOrReport({ database, key }: RedisKey): Promise<void> {
    const { connection, signal } = this.#invocation
    try {
      const [type, ttl] = await Promise.all([
        this.#source.call('type', key),
        this.#source.call('pttl', key)
      ])
      if (type === 'none' || ttl === '-2') return
      const target = { database, key: this.#toPrefix + key.slice(this.#prefix.length) }
      const ttlMs = ttl === '-1' ? undefined : Number(ttl)
      const destination = { remote: this.#target, timeoutMs: connection.timeoutMs }
      await writeValue(destination, {
        target,
        writes: writesOf(this.#source, key, type, this.#expiries),
        ttlMs
      })
      this.#keys++
    } catch (error) {
      if (!(error instanceof ReplyError))
        throw this.#target ? incomplete('import', error, signal) : error
      this.#failed++
      const name = `${formatCell(toBytes(key))} of database ${database}`
      printMessage(`cannot import the key ${name}: ${error.message}`)
    }
  }
}
