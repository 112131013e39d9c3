import process from 'node:process'
import { EMPTY_POLICY, POLICY, type Policy, policyOf } from '../../base/protocol/access/policy.ts'
import { equalBytes } from '../../base/protocol/bytes.ts'
import type { KeyMesh } from '../../client/api/api.ts'
import { fetchFullMap } from '../../client/auth/administration.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'
import { quoteKey } from '../../layers/loading/selection.ts'
import { InvalidOptions } from '../../node/options.ts'
import { confirm, isInteractive } from '../confirm.ts'
import { STANDARD_STREAM } from '../data-files/output-file.ts'
import { describeExistingKeys } from '../keys/existing-keys.ts'
import { printMessage } from '../output.ts'
import { formatCount } from '../progress.ts'
import type { Invocation } from '../result.ts'
import type { AccessPlan } from './users.ts'

const NAMES_MAX = 10

interface Effects {
  readonly prefix: Uint8Array
  /** When the backup was taken, in Unix ms. */
  readonly time: number
  readonly access: AccessPlan
  /** The number of keys that `--delete-others` deletes. */
  readonly deleted: number
}

/** Asks one question about all that a restore destroys. A script needs `--yes` only to delete. */
export async function confirmRestore(
  { args, values, connection, signal }: Invocation,
  router: RequestRouter,
  kv: KeyMesh<Uint8Array>,
  { prefix, time, access, deleted }: Effects
): Promise<boolean> {
  const below = prefix.length === 0 ? '' : ` below ${quoteKey(prefix)}`
  const others = `${formatCount(deleted, 'key')}${below} not found in the backup`
  if (values.get('yes') === true) {
    if (deleted > 0 && !connection.isQuiet) printMessage(`deleting ${others}`)
    return true
  }
  if (deleted === 0 && !isInteractive(values)) return true
  if (deleted > 0 && (!process.stdin.isTTY || args.includes(STANDARD_STREAM))) {
    throw new InvalidOptions(
      `--delete-others would delete ${others}. Nothing was changed; add --yes to confirm`
    )
  }
  const keys = await describeExistingKeys(kv, prefix, signal)
  const where = prefix.length === 0 ? '' : ` with the prefix ${quoteKey(prefix)}`
  const users = access.hasUsers ? access.policy : undefined
  const current = users && policyOf(await fetchFullMap(router, connection.timeoutMs))
  const sentences = [
    keys &&
      `The cluster has ${keys}${where}. Any that the backup has too will get back its value of ` +
        `${new Date(time).toISOString()}.`,
    deleted > 0 && `The restore will delete ${others}.`,
    ...(current?.users.length && users ? describeAccess(current, users) : []),
    keys && access.enablesAuth && 'All callers will need a token.'
  ].filter(Boolean)
  return sentences.length === 0 || (await confirm(`${sentences.join(' ')} Continue?`, signal))
}

function describeAccess(current: Policy, saved: Policy): string[] {
  const users = changedNames(current, saved, 'users')
  const roles = changedNames(current, saved, 'roles')
  return [
    users &&
      `These users will get back their old roles and tokens, even if revoked since: ${users}. ` +
        'Their newer tokens will stop working; if yours is one, run "keymesh auth recover".',
    roles && `These roles will get back their old permissions: ${roles}.`
  ]
}

/** Lists the saved users or roles that have been changed or removed since. */
function changedNames(current: Policy, saved: Policy, kind: 'users' | 'roles'): string {
  const encode = (one: object): Uint8Array => POLICY.encode({ ...EMPTY_POLICY, [kind]: [one] })
  const byName = new Map(current[kind].map((one) => [one.name, encode(one)]))
  const names = saved[kind].flatMap((one) => {
    const now = byName.get(one.name)
    return now !== undefined && equalBytes(now, encode(one)) ? [] : one.name
  })
  const more = names.length > NAMES_MAX ? ` and ${names.length - NAMES_MAX} more` : ''
  return names.slice(0, NAMES_MAX).join(', ') + more
}
