import { exec } from 'node:child_process'
import { failure } from '../../../base/protocol/errors.ts'
import { StoreError } from '../../../layers/archive/store.ts'
import { InvalidOptions } from '../../../node/options.ts'
import { type Environment, readProfile } from './aws-profile.ts'

export interface AwsCredentials {
  readonly keyId: string
  readonly secret: string
  readonly sessionToken: string | undefined
  /** In Unix ms. */
  readonly expiresAt?: number | undefined
}

const NAMES = ['aws_access_key_id', 'aws_secret_access_key', 'aws_session_token']
const PROCESS_NAMES = ['AccessKeyId', 'SecretAccessKey', 'SessionToken']
const UNSUPPORTED = ['role_arn', 'sso_session', 'sso_start_url']
const PROCESS_ADVICE =
  'use a profile with "credential_process = aws configure export-credentials --profile NAME"'
const PROCESS_TIMEOUT_MS = 60_000
/** Credentials are loaded again this long before they expire, or else at this interval. */
const REFRESH_MS = 60_000

/** Loads the keys again if they are the `refused` ones. Rejects with StoreError. */
export type CredentialSource = (refused?: AwsCredentials) => Promise<AwsCredentials>

export function credentialsOf(environment: Environment): CredentialSource {
  let current: Promise<AwsCredentials>
  let loaded: AwsCredentials | undefined
  let refreshAt = 0
  const refresh = async (): Promise<AwsCredentials> => {
    refreshAt = Infinity
    loaded = undefined
    try {
      loaded = await load(environment)
      refreshAt = loaded.expiresAt ? loaded.expiresAt - REFRESH_MS : Date.now() + REFRESH_MS
      return loaded
    } catch (cause) {
      refreshAt = 0
      if (!(cause instanceof InvalidOptions)) throw cause
      throw new StoreError(failure('invalid_argument', cause.message), { cause })
    }
  }
  return (refused) => {
    if (Date.now() >= refreshAt || (refused && refused === loaded)) current = refresh()
    return current
  }
}

async function load(environment: Environment): Promise<AwsCredentials> {
  if (environment.AWS_ACCESS_KEY_ID || environment.AWS_SECRET_ACCESS_KEY) {
    const variables = NAMES.map((name) => name.toUpperCase())
    return pick('the environment', variables, (name) => environment[name])
  }
  const { name, settings } = readProfile(environment)
  const origin = `the AWS profile "${name}"`
  const unsupported = UNSUPPORTED.find((setting) => settings.has(setting))
  if (unsupported !== undefined)
    throw new InvalidOptions(`${unsupported} in ${origin} is not supported; ${PROCESS_ADVICE}`)
  if (NAMES.some((one) => settings.has(one))) return pick(origin, NAMES, (one) => settings.get(one))
  const command = settings.get('credential_process')
  if (command !== undefined)
    return await runProcess(`the credential_process of ${origin}`, command, environment)
  throw new InvalidOptions(
    'there are no AWS credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or ' +
      `AWS_PROFILE. For the role of an instance or a container, ${PROCESS_ADVICE}`
  )
}

function pick(
  origin: string,
  names: readonly string[],
  get: (name: string) => unknown
): AwsCredentials {
  const [keyId, secret, sessionToken] = names.map((name) => {
    const value = String(get(name) ?? '').trim()
    if (/^[ -~]*$/.test(value)) return value || undefined
    throw new InvalidOptions(`${name} in ${origin} has a character that is not printable ASCII`)
  })
  if (keyId && secret) return { keyId, secret, sessionToken }
  throw new InvalidOptions(`${origin} gives no ${names[keyId ? 1 : 0]}`)
}

async function runProcess(
  origin: string,
  command: string,
  env: Environment
): Promise<AwsCredentials> {
  const output = await new Promise<string>((resolve, reject) => {
    exec(command, { env, timeout: PROCESS_TIMEOUT_MS }, (error, stdout, stderr) => {
      if (error === null) return resolve(stdout)
      const message = `${origin} ended with ${error.signal ?? error.code}: ${stderr.trim()}`
      reject(new StoreError(failure('unavailable', message)))
    })
  })
  let fields: Readonly<Record<string, unknown>>
  try {
    fields = Object(JSON.parse(output))
  } catch {
    // The parser's message would quote the secret key.
    throw new InvalidOptions(`${origin} did not print JSON`)
  }
  const expiresAt = Date.parse(String(fields.Expiration)) || undefined
  return { ...pick(origin, PROCESS_NAMES, (name) => fields[name]), expiresAt }
}
