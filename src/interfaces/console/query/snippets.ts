import { quoteArgument } from '../text/format.ts'
import { fieldsOf, type HttpRequest, type Inputs, type Operation, requestOf } from './operations.ts'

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

type Options = Readonly<Record<string, unknown>>

/** Returns undefined if the client library would not do exactly what the HTTP request does. */
type ClientCall = (key: string, options: Options, body: string) => string | undefined

const literal = (value: unknown): string => JSON.stringify(value)

function callOf(method: string, args: readonly string[], options: Options): string {
  const fields = Object.entries(options).map(([name, value]) => `${name}: ${literal(value)}`)
  const all = fields.length === 0 ? args : [...args, `{ ${fields.join(', ')} }`]
  return `kv.${method}(${all.join(', ')})`
}

const log = (method: string, args: readonly string[], options: Options): string =>
  `console.log(await ${callOf(method, args, options)})`

const logEach = (item: string, method: string, options: Options): string =>
  `for await (const ${item} of ${callOf(method, [], options)}) console.log(${item})`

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

/** `lock` is missing, because the client library releases its locks when it is closed. */
const CLIENT_CALLS: Readonly<Record<string, ClientCall>> = {
  get: (key, options) => log('get', [key], options),
  put: (key, options, body) => log('put', [key, literal(body)], options),
  delete: (key, options) => log('delete', [key], options),
  increment: (key, options, body) => {
    const fields = integersOf(body, ['by', 'ttl', 'min', 'max'])
    const { by = 1, ...others } = fields ?? {}
    return fields && log('increment', [key, literal(by)], { ...others, ...options })
  },
  touch: (key, options, body) => {
    const ttl = integersOf(body, ['ttl'])?.ttl
    return ttl === undefined ? undefined : log('touch', [key, literal(ttl)], options)
  },
  scan: (_, options) => logEach('entry', 'scan', options),
  watch: (_, options) => logEach('event', 'watch', withTarget(options)),
  changes: (_, options) => logEach('batch', 'changes', withTarget(options)),
  // The library has other forms for bytes and locks, and compares values in another way.
  txn: (_, options, body) => {
    const fields = fieldsOf(body)
    const differs = body.includes('"base64"') || /"(lock|value)":/.test(literal(fields?.if ?? []))
    return fields && !differs ? log('txn', [body], options) : undefined
  }
}

const withTarget = (options: Options): Options =>
  'key' in options ? options : { prefix: '', ...options }

/** Returns the fields of `body`, provided that all are integers and have one of the `names`. */
function integersOf(body: string, names: readonly string[]): Options | undefined {
  const fields = fieldsOf(body)
  const fits = ([name, value]: [string, unknown]) => names.includes(name) && Number.isInteger(value)
  return fields && Object.entries(fields).every(fits) ? fields : undefined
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
  const call = options && write?.(literal(inputs.key || 'KEY'), options, inputs.body ?? '')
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

function clientOptions({ parameters }: Operation, inputs: Inputs): Options | undefined {
  const options: Record<string, unknown> = {}
  for (const { name: parameter, in: location, schema } of parameters) {
    // The library has no default limit.
    const value = inputs[parameter] || (parameter === 'limit' ? String(schema.default) : '')
    if (value === '' || location === 'path') continue
    const [name, isText] = CLIENT_OPTIONS[parameter] ?? []
    const code = isText ? literal(value) : /^"?(0|[1-9]\d*|true|false)"?$/.exec(value)?.[1]
    if (name === undefined || code === undefined) return undefined
    options[name] = JSON.parse(code)
  }
  return options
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
