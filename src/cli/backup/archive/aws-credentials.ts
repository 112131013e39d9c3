import { exec } from 'node:child_process'
import { env } from 'node:process'
import { fromIni } from '@aws-sdk/credential-provider-ini'
import { defaultProvider } from '@aws-sdk/credential-provider-node'
import { externalDataInterceptor } from '@smithy/core/config'
import type { HttpHandler } from '@smithy/core/protocols'
import type { TimeDeps } from '../../../base/platform/clock.ts'
import { InvalidOptions } from '../../../node/options.ts'
import type { AwsSettings } from './aws-settings.ts'

type Provider = ReturnType<typeof fromIni>
export type RequestHandler = Pick<HttpHandler, 'handle'>

export interface Credentials {
  readonly provider: Provider
  /** Makes the provider load its keys again. */
  forget(): void
}

/** The SDK keeps keys that have no expiry forever, although their file may be rewritten. */
const RELOAD_MS = 60_000
/** The SDK waits forever for a credential process, and for a reply that stalls. */
const LOAD_MS_MAX = 60_000

/** Roles and SSO send their requests through `requestHandler`. Throws InvalidOptions. */
export function credentialsOf(
  settings: AwsSettings,
  { clock, timers }: TimeDeps,
  requestHandler: RequestHandler
): Credentials {
  superviseProcesses(timers)
  let source = sourceOf(settings, requestHandler)
  let reloadAt = clock.monotonic() + RELOAD_MS
  const forget = (): void => {
    source = sourceOf(settings, requestHandler)
    reloadAt = clock.monotonic() + RELOAD_MS
  }
  const provider: Provider = async (caller) => {
    if (clock.monotonic() >= reloadAt) forget()
    const late = Promise.withResolvers<never>()
    const cancel = timers.after(LOAD_MS_MAX, () => {
      forget()
      late.reject(new Error(`no AWS credentials have arrived within ${LOAD_MS_MAX / 1_000} s`))
    })
    const keys = await Promise.race([source(caller), late.promise]).finally(cancel)
    if (keys.expiration !== undefined) reloadAt = Number.POSITIVE_INFINITY
    return keys
  }
  // Without this mark, the client would add a cache of its own.
  return { provider: Object.assign(provider, { memoized: true }), forget }
}

/** The SDK would never end a credential process, and would quote its command, secrets included. */
function superviseProcesses(timers: TimeDeps['timers']): void {
  const run = (command: string, _: object, done: (error: unknown, output: object) => void) => {
    const late = new AbortController()
    const cancel = timers.after(LOAD_MS_MAX, () => late.abort())
    exec(command, { signal: late.signal, killSignal: 'SIGKILL' }, (error, stdout, stderr) => {
      cancel()
      const reason = stderr.trim() || `status ${error?.signal ?? error?.code}`
      done(error && new Error(`the credential_process failed: ${reason}`), { stdout })
    })
  }
  externalDataInterceptor.interceptToken('exec', run)
}

function sourceOf(settings: AwsSettings, requestHandler: RequestHandler): Provider {
  const accessKeyId = env.AWS_ACCESS_KEY_ID?.trim()
  const secretAccessKey = env.AWS_SECRET_ACCESS_KEY?.trim()
  const sessionToken = env.AWS_SESSION_TOKEN?.trim()
  // The default chain would prefer a named profile to these variables.
  if (accessKeyId && secretAccessKey)
    return async () => ({ accessKeyId, secretAccessKey, ...(sessionToken && { sessionToken }) })
  if (accessKeyId || secretAccessKey)
    throw new InvalidOptions('set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither')
  const init = { profile: settings.profile, ignoreCache: true, clientConfig: { requestHandler } }
  // It would also hide the error of a credential process, and go on to the instance's role.
  return (settings.hasCredentialProcess ? fromIni : defaultProvider)(init)
}
