import {
  adminsOf,
  EMPTY_POLICY,
  POLICY,
  type Policy,
  policyOf
} from '../../base/protocol/access/policy.ts'
import type { ClusterId } from '../../base/protocol/ids.ts'
import { changePolicy, fetchFullMap } from '../../client/auth/administration.ts'
import { hasUsers } from '../../layers/backup-files/create.ts'
import { refusal } from '../../layers/moments/cluster.ts'
import { requireTokens } from '../../layers/sealed-cluster/require-tokens.ts'
import { awaitEnforcement } from '../access/changes.ts'
import { printMessage } from '../output.ts'
import type { Invocation } from '../result.ts'
import type { Target } from './target.ts'

/** The users of a backup or an archive. */
export interface SavedUsers {
  readonly source: ClusterId
  readonly encoded: Uint8Array | undefined
  /** False if the newest file lacks users, so that some of these may have been removed since. */
  readonly isLatest: boolean
}

/** What a restore changes about who may use the cluster. */
export interface AccessPlan {
  /** To be added to the cluster's policy. */
  readonly policy?: Policy
  readonly hasUsers: boolean
  readonly enablesAuth: boolean
}

const WOULD_BE_OPEN =
  'the backup is of a cluster that requires tokens, but this one serves callers without a token. ' +
  'Run "keymesh auth enable" first, or add --with-users to restore the users and require tokens'
const MAY_BE_OPEN =
  'the backup was made with a token and lacks the users, but this cluster serves callers without ' +
  `a token. Create users and run "keymesh auth enable" first, or add --prefix '' to leave it open`
const KEEPS_USERS =
  'the cluster keeps its users and roles; to restore those of the backup, even if they were ' +
  'removed since, add --with-users'
const OUTDATED_USERS = 'only an earlier file has users; to restore those, add --with-users'
const REQUIRES_TOKENS =
  'the cluster now requires tokens: connect to a token port (7201 by default) with a token from ' +
  'the backup, or run "keymesh auth recover"'

/**
 * Releases up to 0.6 erased `isEnabled` in a backup, together with the listeners, which a cluster
 * with users always has. Such a cluster may have required tokens if it had an admin.
 */
const requiredTokens = (saved: Policy): boolean =>
  saved.isEnabled || (saved.listeners.length === 0 && adminsOf(saved).length > 0)

/**
 * Without `--with-users`, a restore never widens access. Only a new cluster gets the users, because
 * any other may have removed some of them. Rejects if the cluster would then be more open than the
 * backup's, unless the operator has selected the keys.
 */
export async function planAccess(
  target: Target,
  invocation: Invocation,
  { source, encoded, isLatest }: SavedUsers,
  isSelection = false
): Promise<AccessPlan> {
  const unchanged = { hasUsers: false, enablesAuth: false }
  if (encoded === undefined) return unchanged
  const saved = POLICY.decode(encoded)
  const map = await fetchFullMap(target.router, target.timeoutMs)
  const own = policyOf(map)
  const isForeign = map.clusterId !== source
  // The identity key of the first user outlasts all users.
  const isNew = isForeign && own.identityKeys.length + own.users.length === 0
  const enablesAuth = requiredTokens(saved) && !own.isEnabled
  if (invocation.values.get('withUsers') === true || (isNew && isLatest && !isSelection))
    return { policy: saved, hasUsers: true, enablesAuth }
  if (!isSelection) {
    if (isForeign && enablesAuth) throw refusal(hasUsers(encoded) ? WOULD_BE_OPEN : MAY_BE_OPEN)
    if (saved.users.length > 0 && !invocation.connection.isQuiet)
      printMessage(isLatest ? KEEPS_USERS : OUTDATED_USERS)
  }
  // The restored keys may include the records of removed S3 access keys.
  const { removedKeys } = saved
  return isForeign && removedKeys
    ? { ...unchanged, policy: { ...EMPTY_POLICY, removedKeys } }
    : unchanged
}

/** Must be the last step of a restore, because it may end this client's own access. */
export async function restoreAccess(
  target: Target,
  invocation: Invocation,
  { policy, enablesAuth }: AccessPlan
): Promise<void> {
  if (policy === undefined) return
  const { router, timeoutMs } = target
  const connection = { ...invocation.connection, timeoutMs }
  await changePolicy(router, { type: 'user import', policy }, timeoutMs)
  if (enablesAuth) await requireTokens(target)
  await awaitEnforcement(router, connection)
  if (enablesAuth && !connection.isQuiet) printMessage(REQUIRES_TOKENS)
}
