import { errorOf, failure, KeyMeshError } from '../../base/protocol/errors.ts'
import { AccessKeys } from '../../interfaces/s3/access-keys.ts'
import { openFiles } from '../../layers/files/files.ts'
import { PREFIX_DEFAULT } from '../../layers/files/layout.ts'
import { checkS3MasterKey, InvalidOptions } from '../../node/options.ts'
import { checkName, doneWith, fetchPolicy } from '../access/changes.ts'
import { withClient } from '../connection.ts'
import { readS3MasterKey } from '../node/start-settings.ts'
import { printMessage } from '../output.ts'
import type { CommandResult, Invocation } from '../result.ts'
import { escapeControls, formatCells } from '../table.ts'

export async function add(invocation: Invocation): Promise<CommandResult> {
  const { values, connection, signal } = invocation
  const masterKeys = checkS3MasterKey(readS3MasterKey(values))
  const prefix = String(values.get('prefix') ?? PREFIX_DEFAULT)
  const user = await checkUser(invocation)
  const { id, secret } = await withClient(connection, signal, async (kv, call) => {
    await openFiles(kv, { prefix, signal })
    return await new AccessKeys(kv, call).add(masterKeys, { user, prefix })
  })
  return doneWith(
    { accessKeyId: id, secretAccessKey: secret, user, prefix },
    `export AWS_ACCESS_KEY_ID=${id}\nexport AWS_SECRET_ACCESS_KEY=${secret}`
  )
}

async function checkUser(invocation: Invocation): Promise<string | null> {
  const given = invocation.values.get('user') as string | undefined
  const { users, isEnabled } = await fetchPolicy(invocation)
  if (given === undefined) {
    if (!isEnabled) return null
    throw new InvalidOptions('--user is required, because authentication is enabled')
  }
  const user = checkName(given, '--user')
  if (users.some(({ name }) => name === user)) return user
  throw new InvalidOptions(`--user: there is no user ${user}; see "keymesh user list"`)
}

/**
 * Removes the S3 access keys of a removed user, so that a new user of that name cannot inherit
 * them.
 */
export async function removeKeysOf(user: string, { connection, signal }: Invocation) {
  try {
    await withClient(connection, signal, async (kv, call) => {
      const keys = new AccessKeys(kv, call)
      for (const key of await keys.list()) if (key.user === user) await keys.remove(key.id)
    })
  } catch (error) {
    if (!(error instanceof KeyMeshError)) throw error
    const advice = 'check "keymesh s3 list-keys" before you reuse this user name'
    printMessage(
      `could not remove any S3 access keys that ${user} may have (${error.code}); ${advice}`
    )
  }
}

export async function list({ connection, signal }: Invocation): Promise<CommandResult> {
  const keys = await withClient(connection, signal, (kv, call) => new AccessKeys(kv, call).list())
  const names = ['id', 'user', 'prefix', 'created'] as const
  const cells = keys.map((key) => names.map((name) => escapeControls(key[name] ?? '')))
  return doneWith({ keys }, formatCells(['ID', 'USER', 'PREFIX', 'CREATED'], cells))
}

export async function remove({ args, connection, signal }: Invocation): Promise<CommandResult> {
  const [id = ''] = args
  if (await withClient(connection, signal, (kv, call) => new AccessKeys(kv, call).remove(id))) {
    return doneWith({ id, removed: true }, `removed access key ${id}`)
  }
  throw errorOf(failure('not_found', 'there is no such access key; see "keymesh s3 list-keys"'))
}
