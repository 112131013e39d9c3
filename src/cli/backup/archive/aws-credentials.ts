import { env } from 'node:process'
import { fromIni } from '@aws-sdk/credential-provider-ini'
import { defaultProvider } from '@aws-sdk/credential-provider-node'
import type { TimeDeps } from '../../../base/platform/clock.ts'
import { InvalidOptions } from '../../../node/options.ts'
import type { AwsSettings } from './aws-settings.ts'

type Provider = ReturnType<typeof fromIni>

export interface Credentials {
  readonly provider: Provider
  /** Makes the provider load its keys again. */
  forget(): void
}

/** The SDK keeps keys that have no expiry forever, although their file may be rewritten. */
const RELOAD_MS = 60_000
/** The SDK waits for a credential process forever. */
const LOAD_MS_MAX = 60_000

/** Throws InvalidOptions. */
export function credentialsOf(settings: AwsSettings, { clock, timers }: TimeDeps): Credentials {
  let source = sourceOf(settings)
  let reloadAt = clock.monotonic() + RELOAD_MS
  const forget = (): void => {
    source = sourceOf(settings)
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

function sourceOf({ profile, hasCredentialProcess }: AwsSettings): Provider {
  const accessKeyId = env.AWS_ACCESS_KEY_ID?.trim()
  const secretAccessKey = env.AWS_SECRET_ACCESS_KEY?.trim()
  const sessionToken = env.AWS_SESSION_TOKEN?.trim()
  // The default chain would prefer a named profile to these variables.
  if (accessKeyId && secretAccessKey)
    return async () => ({ accessKeyId, secretAccessKey, ...(sessionToken && { sessionToken }) })
  if (accessKeyId || secretAccessKey)
    throw new InvalidOptions('set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither')
  // It would also hide the error of a credential process, and go on to the instance's role.
  return (hasCredentialProcess ? fromIni : defaultProvider)({ profile, ignoreCache: true })
}
