import { readFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { env } from 'node:process'
import { loadSharedConfigFiles } from '@smithy/core/config'
import { errorMessage } from '../../../base/platform/errors.ts'
import { InvalidOptions } from '../../../node/options.ts'

export type AwsSettings = Awaited<ReturnType<typeof readAwsSettings>>

const DEFAULT_ATTEMPTS = 6

/**
 * Reads the settings as the `aws` command does. The SDK lacks some of them, and ignores a mistake
 * in the others, which would send a backup to AWS instead of the intended server. Rejects with
 * InvalidOptions.
 */
export async function readAwsSettings() {
  const profile = env.AWS_PROFILE || env.AWS_DEFAULT_PROFILE || 'default'
  const entries = await readProfile(profile)
  const get = (name: string) => env[`AWS_${name.toUpperCase()}`] || entries[name]
  const isOn = (name: string) => parseBoolean(name, get(name) ?? entries[`s3.${name}`])
  const configured =
    env.AWS_ENDPOINT_URL_S3 ||
    env.AWS_ENDPOINT_URL ||
    entries['s3.endpoint_url'] ||
    entries.endpoint_url
  const endpoint = isOn('ignore_configured_endpoint_urls') ? undefined : configured
  if (endpoint !== undefined && !/^https?:\/\/[^@?]+$/i.test(endpoint))
    throw new InvalidOptions('the AWS endpoint URL must have the form http[s]://HOST[:PORT]')
  const maxAttempts = Number(get('max_attempts') ?? DEFAULT_ATTEMPTS)
  if (!Number.isInteger(maxAttempts) || maxAttempts < 1)
    throw new InvalidOptions('AWS_MAX_ATTEMPTS or max_attempts must be a whole number above 0')
  const style = entries['s3.addressing_style']
  const bundle = get('ca_bundle')
  return {
    profile,
    hasCredentialProcess: entries.credential_process !== undefined,
    ca: bundle && readBundle(bundle),
    client: {
      ...(endpoint !== undefined && { endpoint }),
      ignoreConfiguredEndpointUrls: true,
      forcePathStyle: style === 'path' || (style !== 'virtual' && endpoint !== undefined),
      region: env.AWS_REGION || env.AWS_DEFAULT_REGION || entries.region || 'us-east-1',
      useFipsEndpoint: isOn('use_fips_endpoint'),
      useDualstackEndpoint: isOn('use_dualstack_endpoint'),
      maxAttempts
    }
  }
}

/** A nested entry has a name such as `s3.addressing_style`. */
async function readProfile(name: string): Promise<Record<string, string | undefined>> {
  const { configFile, credentialsFile } = await loadSharedConfigFiles()
  const [config, keys] = [configFile[name], credentialsFile[name]]
  if (name !== 'default' && config === undefined && keys === undefined) {
    throw new InvalidOptions(
      `the AWS config file has no [profile ${name}], and the credentials file has no [${name}]`
    )
  }
  const services = config?.services === undefined ? {} : configFile[`services.${config.services}`]
  if (services === undefined)
    throw new InvalidOptions(`the AWS config file has no [services ${config?.services}]`)
  return { ...config, ...services, ...keys }
}

function parseBoolean(name: string, value = 'false'): boolean {
  if (/^(true|false)$/i.test(value)) return value.toLowerCase() === 'true'
  throw new InvalidOptions(`AWS_${name.toUpperCase()} or ${name} must be true or false`)
}

function readBundle(path: string): string {
  try {
    const text = readFileSync(path.replace(/^~(?=\/)/, homedir), 'utf8')
    if (text.includes('CERTIFICATE-----')) return text
    throw new Error(`${path} has no certificate in PEM format`)
  } catch (cause) {
    throw new InvalidOptions(`cannot read the AWS CA bundle: ${errorMessage(cause)}`, { cause })
  }
}
