import type { HttpConnection, HttpResponse } from '../../cluster/http-connection.ts'
import { base64 } from '../rig/etcd.ts'
import type { Sale } from './busy-keys.ts'
import { operationsOf } from './client-transactions.ts'
import { type HttpCall, httpCall } from './http-calls.ts'
import type { Settings } from './job.ts'
import type { Pair } from './pairs.ts'
import type { Window } from './window.ts'

/** The result of one transaction over HTTP. */
interface Committed {
  /** '' if it is committed, else a status. */
  readonly code: string
  /** The body of the last response. */
  readonly body: string
}

/** A key that was read, with `value` in the encoding of its API. */
interface Found {
  readonly value: string
  readonly revision: number
}

/** Even on a key that all callers use, this many conflicts in a row indicate a bug. */
const ATTEMPTS_MAX = 100_000

/** A request that writes `value` to both keys atomically. */
export function twoPuts(api: Settings['api'], pair: Pair, value: Uint8Array): HttpCall {
  if (api === 'etcd') return etcdTransaction([], pair, [base64(value), base64(value)])
  const text = Buffer.from(value).toString()
  return keyMeshTransaction([], pair, [text, text])
}

/** Swaps one pair after another until `window` is over. */
export async function swapLoop(
  connection: HttpConnection,
  api: Settings['api'],
  pair: () => Pair,
  window: Window
): Promise<void> {
  while (!window.isOver) {
    const began = performance.now()
    const { code, body } = await swap(connection, api, pair(), window)
    if (code === '') window.succeeded(performance.now() - began)
    else window.failed(code, body)
  }
}

/** Sends one sale after another to KeyMesh until `window` is over. */
export async function saleLoop(
  connection: HttpConnection,
  sale: () => Sale,
  value: Uint8Array,
  window: Window
): Promise<void> {
  const text = Buffer.from(value).toString()
  while (!window.isOver) {
    const began = performance.now()
    const call = post('/v1/txn', { ops: operationsOf(sale(), text) })
    const { status, body } = await send(connection, call)
    if (status === 200) window.succeeded(performance.now() - began)
    else window.failed(String(status), body)
  }
}

/**
 * Reads both keys and swaps their values if neither has changed. Retries on a conflict, until
 * `window` is over.
 */
async function swap(
  connection: HttpConnection,
  api: Settings['api'],
  pair: Pair,
  window: Window
): Promise<Committed> {
  let answer: HttpResponse = { status: 0, head: '', body: 'no attempt was made', isUnsent: true }
  for (let attempts = 0; attempts < ATTEMPTS_MAX && !window.isOver; attempts++) {
    const found: Found[] = []
    for (const key of pair) {
      answer = await send(connection, httpCall(api, 'get', key, new Uint8Array(0)))
      if (answer.status !== 200) return { code: String(answer.status), body: answer.body }
      found.push(foundIn(api, answer))
    }
    answer = await send(connection, swapped(api, pair, found))
    if (answer.status !== 200) return { code: String(answer.status), body: answer.body }
    if (isCommitted(api, answer.body)) return { code: '', body: answer.body }
  }
  return { code: 'moved', body: answer.body }
}

async function send(connection: HttpConnection, call: HttpCall): Promise<HttpResponse> {
  return await connection.request(call.method, call.path, call.body?.toString() ?? '')
}

function foundIn(api: Settings['api'], { head, body }: HttpResponse): Found {
  if (api === 'keymesh') {
    return { value: body, revision: Number(/\r\nkeymesh-revision: (\d+)/.exec(head)?.[1]) }
  }
  const { kvs } = JSON.parse(body) as {
    readonly kvs: readonly { readonly value: string; readonly mod_revision: string }[]
  }
  return { value: kvs[0]?.value ?? '', revision: Number(kvs[0]?.mod_revision) }
}

function swapped(api: Settings['api'], pair: Pair, found: readonly Found[]): HttpCall {
  const values = found.map(({ value }) => value).reverse()
  const revisions = found.map(({ revision }) => revision)
  const make = api === 'keymesh' ? keyMeshTransaction : etcdTransaction
  return make(revisions, pair, values)
}

/** `revisions` holds the expected revision of each key, or is empty for a blind write. */
function keyMeshTransaction(
  revisions: readonly number[],
  pair: Pair,
  values: readonly string[]
): HttpCall {
  const checks = revisions.map((revision, i) => ({ key: pair[i], revision }))
  const ops = pair.map((key, i) => ({ put: key, value: values[i] }))
  return post('/v1/txn', { if: checks, ops })
}

function etcdTransaction(
  revisions: readonly number[],
  pair: Pair,
  values: readonly string[]
): HttpCall {
  const compare = revisions.map((revision, i) => ({
    key: base64(pair[i] ?? ''),
    target: 'MOD',
    result: 'EQUAL',
    mod_revision: String(revision)
  }))
  const success = pair.map((key, i) => ({ requestPut: { key: base64(key), value: values[i] } }))
  return post('/v3/kv/txn', { compare, success })
}

function post(path: string, body: object): HttpCall {
  return { method: 'POST', path, body: Buffer.from(JSON.stringify(body)) }
}

/** A transaction whose checks do not hold is answered with 200, too. */
export function isCommitted(api: Settings['api'], body: string): boolean {
  const { committed, succeeded } = JSON.parse(body) as {
    readonly committed?: boolean
    readonly succeeded?: boolean
  }
  return (api === 'keymesh' ? committed : succeeded) === true
}
