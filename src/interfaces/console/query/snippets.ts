import { quoteArgument } from '../text/format.ts'
import { isJson } from '../text/json.ts'
import { type HttpRequest, type Inputs, type Operation, requestOf } from './operations.ts'

/**
 * The node that a generated snippet connects to. A snippet never contains the token, but reads it
 * from the environment.
 */
export interface Target {
  readonly url: string
  readonly hasToken: boolean
  /**
   * The seed address for the client library. Set only if this address alone is enough to connect.
   */
  readonly seed: string | undefined
}

type ClientCall = (key: string, options: string, body: string) => string | undefined

const literal = (text: string): string => JSON.stringify(text)
const log = (method: string, ...args: string[]): string =>
  `console.log(await kv.${method}(${args.filter(Boolean).join(', ')}))`

/** The option of the client library for each HTTP parameter, and whether its value is text. */
const CLIENT_OPTIONS: Readonly<Record<string, readonly [name: string, isText: boolean]>> = {
  timeout: ['timeout', false],
  ttl: ['ttl', false],
  keepTtl: ['keepTtl', false],
  limit: ['limit', false],
  reverse: ['reverse', false],
  keysOnly: ['keysOnly', false],
  'if-match': ['ifRevision', false],
  consistency: ['consistency', true],
  key: ['key', true],
  prefix: ['prefix', true],
  start: ['start', true],
  end: ['end', true]
}

const CLIENT_CALLS: Readonly<Record<string, ClientCall>> = {
  get: (key, options) => log('get', key, options),
  put: (key, options, body) => log('put', key, literal(body), options),
  delete: (key, options) => log('delete', key, options),
  increment: (key, options, body) =>
    withField(body, 'by', (by) => log('increment', key, by, options)),
  touch: (key, options, body) => withField(body, 'ttl', (ttl) => log('touch', key, ttl, options)),
  scan: (_, options) => `for await (const entry of kv.scan(${options})) console.log(entry)`,
  watch: (_, options) => `for await (const event of kv.watch(${options})) console.log(event)`,
  changes: (_, options) => `for await (const batch of kv.changes(${options})) console.log(batch)`,
  txn: (_, options, body) =>
    isJson(body) && !body.includes('"base64"') ? log('txn', body, options) : undefined,
  lock: (key, options, body) =>
    isJson(body) && options === ''
      ? `const lock = await kv.lock(${key}, ${body})\nawait lock.release()`
      : undefined
}

function withField(
  body: string,
  name: string,
  write: (value: string) => string
): string | undefined {
  const value: unknown = isJson(body) ? JSON.parse(body)?.[name] : undefined
  return value === undefined ? undefined : write(JSON.stringify(value))
}

export function curlOf(
  { method, target, headers, body }: HttpRequest,
  { url, hasToken }: Target
): string {
  const lines = [
    `curl ${method === 'GET' ? '' : `-X ${method} `}${quoteArgument(url + target)}`,
    ...(hasToken ? ['-H "Authorization: Bearer $KEYMESH_TOKEN"'] : []),
    ...Object.entries(headers).map(([name, value]) => `-H ${quoteArgument(`${name}: ${value}`)}`),
    // Use --data-raw, because --data treats a body that starts with `@` as a file name.
    ...(body === undefined ? [] : [`--data-raw ${quoteArgument(body)}`])
  ]
  return lines.join(' \\\n  ')
}

/** Uses the client library if it has the same call, and `fetch` otherwise. */
export function typeScriptOf(operation: Operation, inputs: Inputs, target: Target): string {
  const options = clientOptions(operation, inputs)
  const write = CLIENT_CALLS[operation.operationId]
  const call =
    options === undefined
      ? undefined
      : write?.(literal(inputs.key || 'KEY'), options, inputs.body ?? '')
  if (call === undefined || target.seed === undefined)
    return fetchOf(requestOf(operation, inputs), target)
  return [
    'import { connect, text } from "keymesh"\n',
    `const seeds = ${literal(target.seed)}`,
    'const kv = await connect({ seeds, codec: text })',
    call,
    'await kv.close()'
  ].join('\n')
}

function clientOptions({ parameters }: Operation, inputs: Inputs): string | undefined {
  const fields: string[] = []
  for (const parameter of parameters) {
    const value = inputs[parameter.name]
    if (!value || parameter.in === 'path') continue
    const [name, isText] = CLIENT_OPTIONS[parameter.name] ?? []
    const code = isText ? literal(value) : /^"?(0|[1-9]\d*|true|false)"?$/.exec(value)?.[1]
    if (name === undefined || code === undefined) return undefined
    fields.push(`${name}: ${code}`)
  }
  return fields.length === 0 ? '' : `{ ${fields.join(', ')} }`
}

function fetchOf(
  { method, target, headers, body }: HttpRequest,
  { url, hasToken }: Target
): string {
  const fields = Object.entries(headers).map(
    ([name, value]) => `${literal(name)}: ${literal(value)}`
  )
  if (hasToken) fields.push('authorization: "Bearer " + process.env.KEYMESH_TOKEN')
  const options = [
    `method: ${literal(method)}`,
    ...(fields.length === 0 ? [] : [`headers: { ${fields.join(', ')} }`]),
    ...(body === undefined ? [] : [`body: ${literal(body)}`])
  ]
  return [
    `const response = await fetch(${literal(url + target)}, {\n  ${options.join(',\n  ')}\n})`,
    'for await (const chunk of response.body ?? []) process.stdout.write(chunk)'
  ].join('\n')
}
