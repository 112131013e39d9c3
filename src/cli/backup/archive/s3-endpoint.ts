import { errorMessage } from '../../../base/platform/errors.ts'
import { InvalidOptions } from '../../../node/options.ts'
import { type Environment, expandHome, readAwsFile, readProfile } from './aws-profile.ts'

export interface S3Endpoint {
  /** The URL of the bucket. */
  readonly url: URL
  readonly region: string
  /** The certificates to trust instead of the usual ones. */
  readonly ca: string | undefined
  readonly attemptsMax: number
}

interface Variant {
  readonly isFips: boolean
  readonly isDualStack: boolean
}

const DEFAULT_ATTEMPTS = 6

/** Applies the settings of the AWS tools, in their order of precedence. Throws InvalidOptions. */
export function endpointOf(bucket: string, environment: Environment): S3Endpoint {
  const { settings } = readProfile(environment)
  const get = (name: string) => environment[`AWS_${name.toUpperCase()}`] || settings.get(name)
  const region =
    environment.AWS_REGION || environment.AWS_DEFAULT_REGION || get('region') || 'us-east-1'
  if (!/^[\w-]+$/.test(region)) throw new InvalidOptions(`"${region}" is not an AWS region`)
  const attemptsMax = Number(get('max_attempts') ?? DEFAULT_ATTEMPTS)
  if (!Number.isInteger(attemptsMax) || attemptsMax < 1)
    throw new InvalidOptions('AWS_MAX_ATTEMPTS or max_attempts must be a whole number above 0')
  const isOn = (name: string) => parseBoolean(name, get(name) ?? settings.get(`s3.${name}`))
  const variant = { isFips: isOn('use_fips_endpoint'), isDualStack: isOn('use_dualstack_endpoint') }
  const configured =
    environment.AWS_ENDPOINT_URL_S3 ||
    environment.AWS_ENDPOINT_URL ||
    settings.get('s3.endpoint_url') ||
    settings.get('endpoint_url')
  const custom = isOn('ignore_configured_endpoint_urls') ? undefined : configured
  const url = custom === undefined ? awsUrl(region, variant) : customUrl(custom, variant)
  const style = settings.get('s3.addressing_style') ?? 'auto'
  if (!['auto', 'path', 'virtual'].includes(style))
    throw new InvalidOptions('addressing_style must be auto, path or virtual')
  // The certificate of AWS does not cover a bucket name with a dot.
  const fitsHost = custom === undefined && /^[a-z\d-]+$/.test(bucket)
  const host = `${bucket}.${url.hostname}`
  // A URL ignores this assignment if it has an IP address.
  if (style === 'virtual' || (style !== 'path' && fitsHost)) url.hostname = host
  if (url.hostname !== host.toLowerCase()) url.pathname = url.pathname.replace(/\/?$/, `/${bucket}`)
  const bundle = get('ca_bundle')
  return { url, region, ca: bundle && readBundle(expandHome(bundle, environment)), attemptsMax }
}

function awsUrl(region: string, { isFips, isDualStack }: Variant): URL {
  const isChina = region.startsWith('cn-')
  if (isChina && isFips) throw new InvalidOptions(`the AWS region ${region} has no FIPS endpoint`)
  const service = `s3${isFips ? '-fips' : ''}${isDualStack ? '.dualstack' : ''}`
  return parseUrl(`https://${service}.${region}.amazonaws.com${isChina ? '.cn' : ''}`)
}

function customUrl(text: string, { isFips, isDualStack }: Variant): URL {
  if (!isFips && !isDualStack) return parseUrl(text)
  const setting = namesOf(isFips ? 'use_fips_endpoint' : 'use_dualstack_endpoint')
  throw new InvalidOptions(`${setting} cannot be combined with an endpoint URL`)
}

function parseUrl(text: string): URL {
  const url = URL.parse(text)
  if (url === null || !/^https?:$/.test(url.protocol) || url.username || url.search)
    throw new InvalidOptions('the AWS endpoint URL must have the form http[s]://HOST[:PORT]')
  return url
}

function parseBoolean(setting: string, value = 'false'): boolean {
  if (/^(true|false)$/i.test(value)) return value.toLowerCase() === 'true'
  throw new InvalidOptions(`${namesOf(setting)} must be true or false`)
}

const namesOf = (setting: string): string => `AWS_${setting.toUpperCase()} or ${setting}`

function readBundle(path: string): string {
  try {
    const text = readAwsFile(path)
    if (text.includes('CERTIFICATE-----')) return text
    throw new Error(`${path} has no certificate in PEM format`)
  } catch (cause) {
    throw new InvalidOptions(`cannot read the AWS CA bundle: ${errorMessage(cause)}`, { cause })
  }
}
