import { unescape as percentDecode } from 'node:querystring'
import { DATABASES } from '../../base/protocol/redis/databases.ts'
import { InvalidOptions } from '../../node/options.ts'

const PORT_DEFAULT = 6379

/** The message never quotes the URL, because that can contain a password. */
const INVALID_URL =
  '--from must be redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], or rediss://… for TLS; ' +
  'percent-encode special characters in the password'

export interface SourceAddress {
  readonly host: string
  readonly port: number
  readonly usesTls: boolean
  /** The arguments of AUTH. Empty without a password. */
  readonly credentials: readonly string[]
  /** Undefined selects all databases. */
  readonly database: number | undefined
}

export function parseSourceUrl(text: string, defaultPassword = ''): SourceAddress {
  const url = URL.parse(text.includes('://') ? text : `redis://${text}`)
  const path = url && /^(?:\/(\d+))?\/?$/.exec(url.pathname + url.search + url.hash)
  if (!path || !/^rediss?:$/.test(url.protocol) || url.hostname === '') {
    throw new InvalidOptions(INVALID_URL)
  }
  const database = path[1] === undefined ? undefined : Number(path[1])
  if (database !== undefined && database >= DATABASES) {
    throw new InvalidOptions(`--from names database ${database}; the maximum is ${DATABASES - 1}`)
  }
  // As in redis-cli, a single word before the @ is the password.
  const words = [percentDecode(url.username), percentDecode(url.password) || defaultPassword]
  return {
    host: url.hostname.replace(/^\[|\]$/g, ''),
    port: Number(url.port || PORT_DEFAULT),
    usesTls: url.protocol === 'rediss:',
    credentials: words.filter((word) => word !== ''),
    database
  }
}
