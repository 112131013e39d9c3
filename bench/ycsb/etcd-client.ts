import { once } from 'node:events'
import { type ClientHttp2Session, connect, type IncomingHttpHeaders } from 'node:http2'
import type { Store } from './operations.ts'
import { bytesField, bytesFieldsOf, integerField } from './protobuf.ts'

// A minimal gRPC client. The package `etcd3` needs about as much CPU time as etcd itself, and would
// lower etcd's rates on a machine that both share.

/** Field numbers from etcd's rpc.proto and kv.proto. */
const RANGE_REQUEST = { key: 1, rangeEnd: 2, limit: 3 }
const PUT_REQUEST = { key: 1, value: 2 }
const TXN_REQUEST = { success: 2 }
const REQUEST_OP = { put: 2 }
const RANGE_RESPONSE = { kvs: 2 }
const KEY_VALUE = { value: 5 }

/** A gRPC message follows a compression flag and its length. */
const PREFIX_BYTES = 5
/** Large enough that flow control never delays a reply. */
const WINDOW_BYTES = 2 ** 28
const SESSION_MEGABYTES_MAX = 1_000

interface EtcdClient extends Store {
  readonly url: string
  /** Writes the records in one transaction. */
  putAll(records: readonly (readonly [key: string, value: Uint8Array])[]): Promise<unknown>
  close(): void
}

const putFields = (key: string, value: Uint8Array): Uint8Array[] => [
  ...bytesField(PUT_REQUEST.key, key),
  ...bytesField(PUT_REQUEST.value, value)
]

function successField([key, value]: readonly [string, Uint8Array]): Uint8Array[] {
  const operation = bytesField(REQUEST_OP.put, Buffer.concat(putFields(key, value)))
  return bytesField(TXN_REQUEST.success, Buffer.concat(operation))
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
  const range = async (key: string, ...rest: Uint8Array[]) => {
    const reply = await call(session, 'Range', [...bytesField(RANGE_REQUEST.key, key), ...rest])
    const records = bytesFieldsOf(reply, RANGE_RESPONSE.kvs)
    return records.map((record) => bytesFieldsOf(record, KEY_VALUE.value)[0])
  }
  return {
    url,
    get: async (key) => (await range(key))[0],
    put: (key, value) => call(session, 'Put', putFields(key, value)),
    putAll: (records) => call(session, 'Txn', records.flatMap(successField)),
    close: () => session.close(),
    async scan(start, limit, end) {
      const rangeEnd = bytesField(RANGE_REQUEST.rangeEnd, end)
      return (await range(start, ...rangeEnd, integerField(RANGE_REQUEST.limit, limit))).length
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
        if (last['grpc-status'] === '0') resolve(Buffer.concat(chunks).subarray(PREFIX_BYTES))
        else reject(new Error(`${method} failed: ${last['grpc-message'] ?? 'no status'}`))
      })
      .end(request)
  })
}
