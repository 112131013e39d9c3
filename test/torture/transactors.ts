import type { Check, KeyMesh, KeyMeshError, Tx, TxnOp } from 'keymesh'
import type { HttpResponse } from '../../cluster/http-connection.ts'
import { errorOf } from './http-error.ts'

/** The client and the HTTP API accept the same structure. */
export interface Request {
  readonly if: readonly Check<string>[]
  readonly ops: readonly TxnOp<string>[]
  /** The reads that run if a condition fails. */
  readonly else: readonly { readonly get: string }[]
}

export interface TransactionResult {
  /** `refused` means that a condition failed. */
  readonly outcome: 'committed' | 'refused' | 'failed' | 'unknown'
  /** The value that each executed operation returned. */
  readonly values: readonly (string | undefined)[]
  /** Present only for HTTP transactions that write. */
  readonly id?: string
  /** A code of docs/errors.md, `connection`, or '' for success. */
  readonly code: string
}

/** `gone`: the cluster has no record of the transaction. `unanswered`: the query failed. */
export type State = 'committed' | 'aborted' | 'pending' | 'gone' | 'unanswered'

/** A connected client, and the error class of the build that it comes from. */
export interface Client {
  readonly kv: KeyMesh<string>
  readonly KeyMeshError: typeof KeyMeshError
}

export type CallbackTransactor = Pick<ClientTransactor, keyof ClientTransactor>
export type Transactor = CallbackTransactor | HttpTransactor

const TIMEOUT_MS = 5_000
const OPTIONS = { timeout: TIMEOUT_MS }

export class ClientTransactor {
  readonly type = 'client'
  readonly #kv: KeyMesh<string>
  readonly #KeyMeshError: Client['KeyMeshError']

  constructor(client: Client) {
    this.#kv = client.kv
    this.#KeyMeshError = client.KeyMeshError
  }

  run({ if: checks, ops, else: otherwise }: Request): Promise<TransactionResult> {
    return this.#catchError(async () => {
      const writes = ops.flatMap((op) => ('get' in op ? [] : [op]))
      if (checks.length === 0 && writes.length === ops.length) {
        const results = await this.#kv.batch(writes, OPTIONS)
        return { outcome: 'committed', values: results.map(resultValue), code: '' }
      }
      const done = await this.#kv.txn({ if: checks, ops, else: otherwise }, OPTIONS)
      const outcome = done.committed ? 'committed' : 'refused'
      return { outcome, values: done.results.map(resultValue), code: '' }
    })
  }

  /** Reads the keys atomically. */
  snapshot(keys: readonly string[]): Promise<TransactionResult> {
    return this.#catchError(async () => {
      const values = await this.#kv.getMany(keys, { ...OPTIONS, consistency: 'strong' })
      return { outcome: 'committed', values, code: '' }
    })
  }

  /** `body` runs once for each attempt; only the last one can have been committed. */
  transaction(body: (tx: Tx<string>) => Promise<void>): Promise<TransactionResult> {
    return this.#catchError(async () => {
      await this.#kv.transaction(body, OPTIONS)
      return { outcome: 'committed', values: [], code: '' }
    })
  }

  /** Converts a client error to a result. */
  async #catchError(run: () => Promise<TransactionResult>): Promise<TransactionResult> {
    try {
      return await run()
    } catch (error) {
      if (!(error instanceof this.#KeyMeshError)) throw error
      const outcome = error.outcome === 'not_applied' ? 'failed' : 'unknown'
      return { outcome, values: [], code: error.code }
    }
  }
}

export class HttpTransactor {
  readonly type = 'http'
  readonly #send: (method: 'GET' | 'POST', path: string, body?: string) => Promise<HttpResponse>

  constructor(
    send: (method: 'GET' | 'POST', path: string, body?: string) => Promise<HttpResponse>
  ) {
    this.#send = send
  }

  async run(request: Request): Promise<TransactionResult> {
    const path = `/v1/txn?timeout=${TIMEOUT_MS}`
    const answer = await this.#send('POST', path, JSON.stringify(request))
    if (answer.status === 0) {
      const outcome = answer.isUnsent ? 'failed' : 'unknown'
      return { outcome, values: [], code: 'connection' }
    }
    if (answer.status !== 200) {
      const { code, outcome, id } = errorOf(answer)
      const named = id === undefined ? {} : { id }
      return { outcome: outcome === 'unknown' ? 'unknown' : 'failed', values: [], ...named, code }
    }
    const json = JSON.parse(answer.body) as JsonOutcome
    const outcome = json.committed ? 'committed' : 'refused'
    const named = json.id === null ? {} : { id: json.id }
    return { outcome, values: json.results.map(resultValue), ...named, code: '' }
  }

  /** Reads the keys atomically. */
  snapshot(keys: readonly string[]): Promise<TransactionResult> {
    return this.run({ if: [], ops: keys.map((get) => ({ get })), else: [] })
  }

  async stateOf(id: string): Promise<State> {
    const answer = await this.#send('GET', `/v1/txn/${id}?timeout=${TIMEOUT_MS}`)
    if (answer.status !== 200) return 'unanswered'
    const { state } = JSON.parse(answer.body) as { state: State | 'unknown' }
    return state === 'unknown' ? 'gone' : state
  }
}

interface JsonOutcome {
  readonly id: string | null
  readonly committed: boolean
  readonly results: readonly Result[]
}

/** The result of one operation, from the client or the HTTP API. */
type Result = object | null | undefined

function resultValue(result: Result): string | undefined {
  const value: unknown =
    result === null || result === undefined ? undefined : Reflect.get(result, 'value')
  return value === undefined ? undefined : String(value)
}
