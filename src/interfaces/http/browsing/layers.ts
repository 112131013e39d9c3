import { utf8, utf8Text } from '../../../base/protocol/bytes.ts'
import type { Layer } from '../../../base/protocol/inspection/api.ts'
import { JOB_KEYS } from '../../../base/protocol/queue/jobs.ts'
import { bytes } from '../../../client/codecs/codecs.ts'
import { layerNameOf, MARKER, possiblePrefixes } from '../../../client/keys/claim-prefix.ts'
import { toByteString } from '../../../client/redis/byte-string.ts'
import { CATALOG_DATABASE, homePrefix, redisKeyOf } from '../../../client/redis/key-layout.ts'
import type { BROWSING_API } from '../api/browsing.ts'
import type { ValuesOf } from '../api/types.ts'
import { BadRequest } from '../bad-request.ts'
import { decodeBound } from '../ranges.ts'
import { type Reading, readRedisLayout } from './reading.ts'

export async function findLayer(
  reading: Reading,
  { key, encoding }: ValuesOf<typeof BROWSING_API.findLayer.query>
): Promise<Layer | undefined> {
  if (key === undefined) throw new BadRequest('key is missing; add ?key= with a key or a prefix')
  const decoded = decodeBound(key, 'key', encoding)
  const database = await findDatabase(reading, toByteString(decoded))
  return database ?? (await findStore(reading, decoded)) ?? findQueue(utf8Text(decoded) ?? '')
}

/** A queue has no marker, so only the form of its keys identifies it. */
function findQueue(key: string): Layer | undefined {
  const [, prefix = '', rest = ''] = /^(.*queue\/\{[^{}]+\}\/)(.*)/s.exec(key) ?? []
  const isJob = Object.values(JOB_KEYS).some((kind) => rest.startsWith(kind))
  return isJob ? { name: 'queue', prefix } : undefined
}

async function findDatabase(reading: Reading, storedKey: string): Promise<Layer | undefined> {
  const catalog = homePrefix(CATALOG_DATABASE)
  if (storedKey.startsWith(catalog)) return { name: 'redis', prefix: catalog }
  const found = redisKeyOf(storedKey)
  if (found === undefined || (await readRedisLayout(reading)).isUnset(found.database))
    return undefined
  return { name: 'redis', prefix: storedKey.slice(0, storedKey.length - found.key.length) }
}

/** Reads from any replica, because the markers are in many partitions and hardly ever change. */
async function findStore(
  { backend, kv, call }: Reading,
  key: Uint8Array
): Promise<Layer | undefined> {
  const root = kv.namespace('', { codec: bytes })
  const read = async (prefix: string): Promise<Layer | undefined> => {
    const key = utf8(prefix + MARKER)
    // Do not attempt a forbidden read, because it would be audited as a refusal.
    if (backend.caller?.check([{ permission: 'read', key }]) !== undefined) return undefined
    const marker = await root.get(key, { ...call, consistency: 'eventual' })
    const name = marker && layerNameOf(utf8Text(marker) ?? '')
    return name === undefined ? undefined : { name, prefix }
  }
  return (await Promise.all(possiblePrefixes(key).map(read))).find((layer) => layer !== undefined)
}
