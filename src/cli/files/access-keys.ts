import type { Policy } from '../../base/protocol/access/policy.ts'
import { errorOf, failure, KeyMeshError } from '../../base/protocol/errors.ts'
import { ignoring } from '../../client/calls/rejections.ts'
import { AccessKeys, ID } from '../../interfaces/s3/access-keys.ts'
import { openFiles } from '../../layers/files/files.ts'
import { PREFIX_DEFAULT } from '../../layers/files/layout.ts'
import { checkS3MasterKey, InvalidOptions } from '../../node/options.ts'
import { applyChange, checkName, fetchPolicy } from '../access/changes.ts'
import { withClient } from '../connection.ts'
import { readS3MasterKey } from '../node/start-settings.ts'
import { printMessage } from '../output.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { escapeControls, formatCells } from '../table.ts'

export async function add(invocation: Invocation): Promise<CommandResult> {
  const { values, connection, signal } = invocation
  const masterKeys = checkS3MasterKey(readS3MasterKey(values))
  const prefix = String(values.get('prefix') ?? PREFIX_DEFAULT)
  const policy = await fetchPolicy(invocation)
  const user = checkUser(values.get('user') as string | undefined, policy)
  const { id, secret } = await withClient(connection, signal, async (kv, call) => {
    await openFiles(kv, { prefix, signal })
    return await new AccessKeys(kv, () => policy.removedKeys, call).add(masterKeys, {
      user,
      prefix
    })
  })
  return doneWith(
    { accessKeyId: id, secretAccessKey: secret, user, prefix },
    `export AWS_ACCESS_KEY_ID=${id}\nexport AWS_SECRET_ACCESS_KEY=${secret}`
  )
}

function checkUser(given: string | undefined, { users, isEnabled }: Policy): string | null {
  if (given === undefined) {
    if (!isEnabled) return null
    throw new InvalidOptions('--user is required, because authentication is enabled')
  }
  const user = checkName(given, '--user')
  if (users.some(({ name }) => name === user)) return user
  throw new InvalidOptions(`--user: there is no user ${user}; see "keymesh user list"`)
}

const withKeys = <T>(
  { connection, signal }: Invocation,
  work: (keys: AccessKeys) => Promise<T>,
  policy?: Policy
): Promise<T> =>
  withClient(connection, signal, (kv, call) =>
    work(new AccessKeys(kv, () => policy?.removedKeys, call))
  )

/** Keeps a deleted key from returning, if it can. The deletion alone has revoked the key. */
async function recordRemoval(invocation: Invocation, id: string): Promise<boolean> {
  try {
    await applyChange(invocation, () => ({ type: 's3 remove-key', id }))
    return true
  } catch (error) {
    if (!(error instanceof KeyMeshError)) throw error
    printMessage(`a restore can bring ${id} back until you remove it again: ${error.message}`)
    return false
  }
}

/** A new user with the name of a removed one must not inherit its access keys. */
export async function removeKeysOf(user: string, invocation: Invocation) {
  try {
    await withKeys(invocation, async (keys) => {
      const ids = (await keys.list()).filter((key) => key.user === user).map(({ id }) => id)
      for (const id of ids) await keys.remove(id)
      for (const id of ids) await recordRemoval(invocation, id)
    })
  } catch (error) {
    if (!(error instanceof KeyMeshError)) throw error
    const advice = 'check "keymesh s3 list-keys" before you reuse this user name'
    printMessage(
      `could not remove any S3 access keys that ${user} may have (${error.code}); ${advice}`
    )
  }
}

export async function list(invocation: Invocation): Promise<CommandResult> {
  // Only admins may read the policy, so others also see removed keys that were written back.
  const policy = await fetchPolicy(invocation).catch(ignoring('forbidden'))
  const keys = await withKeys(invocation, (stored) => stored.list(), policy)
  const names = ['id', 'user', 'prefix', 'created'] as const
  const cells = keys.map((key) => names.map((name) => escapeControls(key[name] ?? '')))
  return doneWith({ keys }, formatCells(['ID', 'USER', 'PREFIX', 'CREATED'], cells))
}

export async function remove(invocation: Invocation): Promise<CommandResult> {
  const [id = ''] = invocation.args
  const existed = ID.test(id) && (await withKeys(invocation, (keys) => keys.remove(id)))
  // An id without a record may be in a backup.
  const isRecorded = ID.test(id) && (await recordRemoval(invocation, id))
  if (existed) return doneWith({ id, removed: true }, `removed access key ${id}`, isRecorded)
  const hint = isRecorded ? ', and no restore can bring it back now' : ''
  throw errorOf(
    failure('not_found', `there is no such access key${hint}; see "keymesh s3 list-keys"`)
  )
}
