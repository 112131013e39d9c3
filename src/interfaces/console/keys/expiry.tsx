import { useLoad } from '../connection/session.ts'
import type { ByteString } from '../text/bytes.ts'
import { duration } from '../text/format.ts'
import { isLeased, type StoredValue } from './records.ts'

/** Says when a key ends: with its TTL, with the lock that it is leased to, or never. */
export function Expiry({ name, stored }: { name: ByteString; stored: StoredValue }) {
  const { revision, expiresAt } = stored
  const lease = useLoad((api, signal) => isLeased(api, name, signal), [name, revision])
  const time = expiresAt === undefined ? undefined : `in ${duration(expiresAt - Date.now())}`
  if (lease.value) return <>{time && `${time}, or `}with the lock that it is leased to</>
  return <>{time ?? (lease.value === false ? 'never' : lease.error)}</>
}
