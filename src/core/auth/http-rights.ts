import { type Failure, failure } from '../../base/protocol/errors.ts'
import type { Action } from './permissions.ts'

/** The calls of the client protocol that do nothing beyond the endpoints of the HTTP API. */
const DATA_CALLS: ReadonlySet<string> = new Set([
  ...['get', 'put', 'delete', 'increment', 'touch', 'write batch', 'scan', 'watch', 'redis read'],
  ...['transaction', 'outcome', 'work'],
  ...['acquire', 'renew', 'release', 'leave', 'await-grant', 'lock-view'],
  ...['map', 'basis', 'position', 'status', 'close']
])

const CLUSTER_CALLS: ReadonlySet<string> = new Set([
  'usage',
  ...['set', 'upgrade', 'drain', 'undrain', 'remove', 'weight', 'regroup'].map(
    (type) => `cluster ${type}`
  )
])

/**
 * Refuses what the HTTP API does not offer, such as users, backups and restores. A caller with the
 * HTTP token or with none is an admin only there, and must gain nothing by opening a WebSocket.
 */
export function checkHttpRights({ call, needs }: Action): Failure | undefined {
  const needsAdmin = needs.some(({ permission }) => permission === 'admin')
  if ((needsAdmin ? CLUSTER_CALLS : DATA_CALLS).has(call)) return undefined
  return failure(
    'forbidden',
    `a WebSocket without a user's token may do only what the HTTP API offers, which excludes ` +
      `this "${call}" request; connect with the token of a user who has the permission`
  )
}
