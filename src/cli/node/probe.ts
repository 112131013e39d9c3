import { errorMessage } from '../../base/platform/errors.ts'
import { NODE_DEFAULTS } from '../../core/runtime/limits.ts'
import { checkHostPort, type HttpAddress, InvalidOptions } from '../../node/options.ts'
import { getText } from '../http-get.ts'
import { type CommandResult, doneWith } from '../result.ts'
import type { SettingValues } from '../settings.ts'
import { escapeControls } from '../table.ts'

/** Longer than a supervisor waits for its processes, so that its answer can name a silent one. */
const TIMEOUT_MS = 5_000

/** `keymesh probe`: asks the node that runs with the same settings whether it is live or ready. */
export async function probe(values: SettingValues): Promise<CommandResult> {
  const state = values.get('ready') === true ? 'ready' : 'live'
  const url = new URL(`/${state}z`, originOf(values))
  const reasons = await reasonsAt(url).catch((error: unknown) => [
    `no answer from ${url.origin}: ${errorMessage(Object(error).cause ?? error)}`
  ])
  if (reasons.length === 0) return doneWith({ [state]: true }, state)
  const plain = `not ${state}: ${escapeControls(reasons.join('; '))}`
  return doneWith({ [state]: false, reasons }, plain, false)
}

function originOf(values: SettingValues): string {
  const monitor = checkHostPort('monitor', String(values.get('monitor') ?? 'off'))
  if (monitor !== undefined) return `http://${authorityOf('monitor', monitor)}`
  const http = checkHostPort('http', String(values.get('http') ?? NODE_DEFAULTS.http))
  if (http === undefined || values.has('tlsClientCa')) {
    const cause = http === undefined ? 'is off' : 'requires a client certificate'
    throw new InvalidOptions(`the HTTP API ${cause}; give the node and this command --monitor`)
  }
  return `${values.has('tlsCert') ? 'https' : 'http'}://${authorityOf('http', http)}`
}

function authorityOf(name: string, { host, port }: HttpAddress): string {
  if (port === 0) throw new InvalidOptions(`${name}: give the port that the node has chosen, not 0`)
  if (host.includes(':')) return `[${host === '::' ? '::1' : host}]:${port}`
  return `${host === '0.0.0.0' ? '127.0.0.1' : host}:${port}`
}

async function reasonsAt(url: URL): Promise<readonly string[]> {
  // Like the kubelet, do not verify the certificate. It need not name the local address, the
  // request carries no secret, and a restart would not renew an expired one.
  const options = { agent: false, rejectUnauthorized: false }
  const signal = AbortSignal.timeout(TIMEOUT_MS)
  const { response, text } = await getText(url, { ...options, signal })
  if (response.statusCode === 200) return []
  const isJson = response.headers['content-type']?.startsWith('application/json')
  const { reasons, error } = Object(isJson ? JSON.parse(text) : undefined)
  if (Array.isArray(reasons) && reasons.length > 0) return reasons.map(String)
  return [String(error?.message ?? `${url.origin} answers with status ${response.statusCode}`)]
}
