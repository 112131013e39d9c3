import type { RequestOptions } from 'node:https'
import { setTimeout as pause } from 'node:timers/promises'
import { errorMessage } from '../base/platform/errors.ts'
import { errorOf, failure, invalid, KeyMeshError } from '../base/protocol/errors.ts'
import { type ConnectionSettings, isUrl } from './client-settings.ts'
import { CLIENT_CERTIFICATE_ADVICE, codeOf, readTlsOptions, tlsAdvice } from './client-tls.ts'
import { getText } from './http-get.ts'

const RETRY_MS = 200

/**
 * Asks all URL seeds for their libp2p addresses, and replaces the URLs with the first answer. The
 * addresses contain the node id, so libp2p authenticates the same node as TLS did.
 */
export async function resolveUrlSeeds(
  connection: ConnectionSettings,
  signal: AbortSignal
): Promise<string[]> {
  const { seeds = [], timeoutMs } = connection
  const urls = seeds.filter(isUrl).map(parseUrl)
  const others = seeds.filter((seed) => !isUrl(seed))
  const tls = await readTlsOptions(connection)
  const finished = new AbortController()
  const timer = setTimeout(() => finished.abort(), timeoutMs)
  const options = { ...tls, agent: false, signal: AbortSignal.any([signal, finished.signal]) }
  const settings = { ...connection, waits: connection.waits && others.length === 0 }
  try {
    return [...(await Promise.any(urls.map((url) => lookUp(url, options, settings)))), ...others]
  } catch (error) {
    signal.throwIfAborted()
    const errors: KeyMeshError[] = (error as AggregateError).errors
    const mistake = errors.find(({ code }) => code !== 'unavailable')
    if (mistake === undefined && others.length > 0) return others
    throw mistake ?? errorOf(failure('unavailable', errors.map(errorMessage).join('; ')))
  } finally {
    clearTimeout(timer)
    finished.abort()
  }
}

/** The message omits the URL, because it may contain a password. */
function parseUrl(seed: string): URL {
  const url = URL.parse(seed)
  if (url === null || url.username !== '' || url.password !== '') {
    throw invalid('--seed: a URL must have the form https://HOST:PORT')
  }
  return new URL('/v1/seeds', url)
}

/** Rejects with KeyMeshError. */
async function lookUp(
  url: URL,
  options: RequestOptions & { readonly signal: AbortSignal },
  { token, waits }: ConnectionSettings
): Promise<string[]> {
  let reason = 'no response before --timeout expired'
  do {
    try {
      return seedsIn(await fetchJson(url, options), url, token !== undefined)
    } catch (cause) {
      if (cause instanceof KeyMeshError) throw cause
      if (options.signal.aborted) break
      const code = codeOf(cause)
      const advice = tlsAdvice(cause, 'use http:// for a node without --tls-cert')
      if (advice !== undefined) throw invalid(`TLS to ${url.origin} failed (${code}); ${advice}`)
      // A reset may mean that the node refused the client certificate, as it sends no TLS alert for
      // that.
      const mayBeRefused = code === 'ECONNRESET' && options.cert !== undefined
      reason = mayBeRefused ? `${code}; ${CLIENT_CERTIFICATE_ADVICE}` : code || errorMessage(cause)
      if (waits) await pause(RETRY_MS)
    }
  } while (waits)
  throw errorOf(failure('unavailable', `cannot use ${url.origin}: ${reason}`))
}

async function fetchJson(url: URL, options: RequestOptions): Promise<unknown> {
  const { response, text } = await getText(url, options)
  const { statusCode = 0 } = response
  if (statusCode >= 500) throw new Error(`the node is not ready (status ${statusCode})`)
  if (text.includes('requires TLS')) throw invalid(`${url.origin} requires TLS; use https://`)
  try {
    return JSON.parse(text)
  } catch {
    throw noSeeds(url)
  }
}

function seedsIn(body: unknown, url: URL, hasToken: boolean): string[] {
  const seeds: unknown = Object(body)[hasToken ? 'tokenSeeds' : 'seeds']
  if (!Array.isArray(seeds)) throw noSeeds(url)
  if (seeds.length > 0) return seeds.map(String)
  throw new Error('the node has no client address; it opens one when the cluster has users')
}

const noSeeds = ({ origin }: URL): KeyMeshError =>
  invalid(`${origin} does not serve /v1/seeds; pass the --listen address of a node as --seed`)
