import { once } from 'node:events'
import { type ClientHttp2Session, connect, type IncomingHttpHeaders } from 'node:http2'
import type { Store } from './operations.ts'
import { bytesField, bytesFieldsOf, integerField, integerFieldOf } from './protobuf.ts'

// A minimal gRPC client. The package `etcd3` needs about as much CPU time as etcd itself, and would
// lower etcd's rates on a machine that both share.

/** Field numbers from etcd's rpc.proto and kv.proto. */
const RANGE_REQUEST = { key: 1, rangeEnd: 2, limit: 3, revision: 4, sortOrder: 5, serializable: 7 }
const PUT_REQUEST = { key: 1, value: 2 }
const DELETE_RANGE_REQUEST = { key: 1 }
const TXN_REQUEST = { compare: 1, success: 2 }
const COMPARE = { result: 1, target: 2, key: 3, modRevision: 6, rangeEnd: 64 }
const REQUEST_OP = { range: 1, put: 2, deleteRange: 3 }
const TXN_RESPONSE = { header: 1, succeeded: 2, responses: 3 }
const RESPONSE_HEADER = { revision: 3 }
const RESPONSE_OP = { range: 1 }
const RANGE_RESPONSE = { kvs: 2 }
const KEY_VALUE = { key: 1, modRevision: 3, value: 5 }
/** Values of their enumerations. */
const SORT_DESCEND = 2
const COMPARE_RESULT = { equal: 0, less: 2 }
const COMPARE_TARGET_MOD = 2

/** A gRPC message follows a compression flag and its length. */
const PREFIX_BYTES = 5
/** Large enough that flow control never delays a reply. */
const WINDOW_BYTES = 2 ** 28
const SESSION_MEGABYTES_MAX = 1_000

export interface RangeRequest {
  readonly key: string
  /** Exclusive. Without it, the range has only `key`. */
  readonly end?: string | undefined
  readonly limit?: number | undefined
  readonly isDescending?: boolean | undefined
  /** Default: the latest. */
  readonly revision?: number | undefined
  /** The member replies without confirming that it is up to date. */
  readonly isSerializable?: boolean | undefined
}

export interface KeyValue {
  readonly key: string
  readonly value: Uint8Array
  readonly modRevision: number
}

/** A condition on the revision of the last change of a key, or of every key in a range. */
export interface Compare extends Pick<RangeRequest, 'key' | 'end'> {
  readonly result: keyof typeof COMPARE_RESULT
  readonly modRevision: number
}

/** Without a value, it deletes the key. */
type Write = readonly [key: string, value: Uint8Array | undefined]

export interface EtcdClient extends Store {
  readonly url: string
  /** Writes the records in one transaction. */
  putAll(records: readonly (readonly [key: string, value: Uint8Array])[]): Promise<unknown>
  /** Reads in one transaction. `revision` is the latest one of the store. */
  read(requests: readonly RangeRequest[]): Promise<{ revision: number; ranges: KeyValue[][] }>
  /** Writes if all comparisons hold, and returns whether they do. */
  commit(compares: readonly Compare[], writes: Iterable<Write>): Promise<boolean>
  close(): void
}

export class EtcdError extends Error {
  override readonly name = 'EtcdError'
  readonly code: string

  constructor(code: string, message: string) {
    super(message)
    this.code = code
  }
}

const putFields = (key: string, value: Uint8Array): Uint8Array[] => [
  ...bytesField(PUT_REQUEST.key, key),
  ...bytesField(PUT_REQUEST.value, value)
]

function rangeFields(request: RangeRequest): Uint8Array[] {
  const { key, end, limit, isDescending, revision, isSerializable } = request
  const fields = bytesField(RANGE_REQUEST.key, key)
  if (end !== undefined) fields.push(...bytesField(RANGE_REQUEST.rangeEnd, end))
  if (limit !== undefined) fields.push(integerField(RANGE_REQUEST.limit, limit))
  if (revision !== undefined) fields.push(integerField(RANGE_REQUEST.revision, revision))
  if (isDescending) fields.push(integerField(RANGE_REQUEST.sortOrder, SORT_DESCEND))
  if (isSerializable) fields.push(integerField(RANGE_REQUEST.serializable, 1))
  return fields
}

function compareField({ key, end, result, modRevision }: Compare): Uint8Array[] {
  const fields = [
    integerField(COMPARE.result, COMPARE_RESULT[result]),
    integerField(COMPARE.target, COMPARE_TARGET_MOD),
    ...bytesField(COMPARE.key, key),
    integerField(COMPARE.modRevision, modRevision),
    ...(end === undefined ? [] : bytesField(COMPARE.rangeEnd, end))
  ]
  return bytesField(TXN_REQUEST.compare, Buffer.concat(fields))
}

function successField(operation: number, fields: readonly Uint8Array[]): Uint8Array[] {
  const request = bytesField(operation, Buffer.concat(fields))
  return bytesField(TXN_REQUEST.success, Buffer.concat(request))
}

function writeField([key, value]: Write): Uint8Array[] {
  if (value !== undefined) return successField(REQUEST_OP.put, putFields(key, value))
  return successField(REQUEST_OP.deleteRange, bytesField(DELETE_RANGE_REQUEST.key, key))
}

const EMPTY = new Uint8Array()
const decoder = new TextDecoder()

/** A message omits a field that is empty. */
const fieldOf = (message: Uint8Array, number: number): Uint8Array =>
  bytesFieldsOf(message, number)[0] ?? EMPTY

function keyValuesOf(response: Uint8Array): KeyValue[] {
  return bytesFieldsOf(fieldOf(response, RESPONSE_OP.range), RANGE_RESPONSE.kvs).map((record) => ({
    key: decoder.decode(fieldOf(record, KEY_VALUE.key)),
    value: fieldOf(record, KEY_VALUE.value),
    modRevision: integerFieldOf(record, KEY_VALUE.modRevision)
  }))
}

/** Connects to the member that is the leader now, which saves etcd the forwarding. */
export async function connectEtcd(urls: readonly string[]): Promise<EtcdClient> {
  const url = await leaderOf(urls)
  const session = connect(url, {
    maxSessionMemory: SESSION_MEGABYTES_MAX,
    settings: { initialWindowSize: WINDOW_BYTES }
  })
  await once(session, 'connect')
  session.setLocalWindowSize(WINDOW_BYTES)
  const range = async (request: RangeRequest) => {
    const reply = await call(session, 'Range', rangeFields(request))
    const records = bytesFieldsOf(reply, RANGE_RESPONSE.kvs)
    return records.map((record) => bytesFieldsOf(record, KEY_VALUE.value)[0])
  }
  return {
    url,
    get: async (key) => (await range({ key }))[0],
    put: (key, value) => call(session, 'Put', putFields(key, value)),
    putAll: (records) => call(session, 'Txn', records.flatMap(writeField)),
    close: () => session.close(),
    scan: async (key, limit, end) => (await range({ key, end, limit })).length,
    async read(requests) {
      const fields = requests.flatMap((one) => successField(REQUEST_OP.range, rangeFields(one)))
      const reply = await call(session, 'Txn', fields)
      return {
        revision: integerFieldOf(fieldOf(reply, TXN_RESPONSE.header), RESPONSE_HEADER.revision),
        ranges: bytesFieldsOf(reply, TXN_RESPONSE.responses).map(keyValuesOf)
      }
    },
    async commit(compares, writes) {
      const fields = [...compares.flatMap(compareField), ...[...writes].flatMap(writeField)]
      return integerFieldOf(await call(session, 'Txn', fields), TXN_RESPONSE.succeeded) === 1
    }
  }
}

async function leaderOf(urls: readonly string[]): Promise<string> {
  for (const url of urls) {
    const response = await fetch(`${url}/v3/maintenance/status`, { method: 'POST', body: '{}' })
    const status = (await response.json()) as { leader?: string; header: { member_id: string } }
    if (status.leader === status.header.member_id) return url
  }
  throw new Error('etcd has no leader')
}

function call(
  session: ClientHttp2Session,
  method: 'Range' | 'Put' | 'Txn',
  fields: readonly Uint8Array[]
): Promise<Uint8Array> {
  const request = Buffer.concat([Buffer.alloc(PREFIX_BYTES), ...fields])
  request.writeUInt32BE(request.length - PREFIX_BYTES, 1)
  return new Promise((resolve, reject) => {
    const chunks: Buffer[] = []
    // The status is in the trailers, or in the headers if the reply has no message.
    let last: IncomingHttpHeaders = {}
    const keep = (headers: IncomingHttpHeaders): void => {
      last = headers
    }
    session
      .request({
        ':method': 'POST',
        ':path': `/etcdserverpb.KV/${method}`,
        'content-type': 'application/grpc',
        te: 'trailers'
      })
      .on('response', keep)
      .on('trailers', keep)
      .on('data', (chunk: Buffer) => chunks.push(chunk))
      .on('error', reject)
      .on('close', () => {
        const { 'grpc-status': status = 'none', 'grpc-message': message = 'no status' } = last
        if (status === '0') resolve(Buffer.concat(chunks).subarray(PREFIX_BYTES))
        else reject(new EtcdError(`gRPC status ${status}`, `${method} failed: ${message}`))
      })
      .end(request)
  })
}
