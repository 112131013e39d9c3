/** A failed call. `code` is an error code of the HTTP API. */
export class ApiError extends Error {
  override readonly name = 'ApiError'
  readonly code: string

  constructor(code: string, message: string, options?: ErrorOptions) {
    super(message, options)
    this.code = code
  }
}

export const hasCode = (error: unknown, code: string): boolean =>
  error instanceof ApiError && error.code === code

export type Query = Readonly<Record<string, string | number | undefined>>

export interface Call {
  readonly method?: string
  readonly query?: Query
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: string | Uint8Array<ArrayBuffer> | undefined
  /** Replaces the default timeout. */
  readonly signal?: AbortSignal
}

const TIMEOUT_MS = 30_000

/** Returns the query string with its leading `?`, or '' if there are no parameters. */
export function queryString(query: Query): string {
  const encode = (text: string): string =>
    encodeURIComponent(text.toWellFormed()).replaceAll('%3A', ':')
  const pairs = Object.entries(query).flatMap(([name, value]) =>
    value === undefined ? [] : `${name}=${encode(String(value))}`
  )
  return pairs.length === 0 ? '' : `?${pairs.join('&')}`
}

/** The HTTP API of one node. */
export class Api {
  readonly url: string
  readonly #token: string

  constructor(url: string, token: string) {
    this.url = url
    this.#token = token
  }

  get hasToken(): boolean {
    return this.#token !== ''
  }

  /** Resolves with any response, including errors. */
  async send(path: string, call: Call = {}): Promise<Response> {
    const {
      method = 'GET',
      query = {},
      body = null,
      signal = AbortSignal.timeout(TIMEOUT_MS)
    } = call
    const headers = new Headers({ ...call.headers, 'x-requested-with': 'keymesh-console' })
    if (this.hasToken) headers.set('authorization', `Bearer ${this.#token}`)
    // Values must not end up in the browser's disk cache.
    const options = { method, headers, body, signal, cache: 'no-store' } as const
    try {
      return await fetch(this.url + path + queryString(query), options)
    } catch (cause) {
      const problem = `no response from ${this.url}`
      if (method === 'GET') throw new ApiError('unavailable', problem, { cause })
      throw new ApiError('unknown_outcome', `${problem}; the change may have been applied`, {
        cause
      })
    }
  }

  /** Rejects with ApiError unless the call succeeds. */
  async call(path: string, call?: Call): Promise<Response> {
    const response = await this.send(path, call)
    if (response.ok) return response
    // The body may not be KeyMesh's JSON error, because it can come from a proxy in front of the
    // node.
    const isJson = response.headers.get('content-type')?.startsWith('application/json')
    const { error } = (isJson ? await response.json() : {}) as { error?: Partial<ApiError> }
    throw new ApiError(
      error?.code ?? 'unavailable',
      error?.message ?? `HTTP status ${response.status}`
    )
  }

  async json<T>(path: string, call?: Call): Promise<T> {
    return (await (await this.call(path, call)).json()) as T
  }
}

export async function* readText({ body }: Response): AsyncGenerator<string> {
  if (body === null) return
  const reader = body.pipeThrough(new TextDecoderStream()).getReader()
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) yield chunk.value
}

/** Reads server-sent events. `EventSource` is not used, because it cannot send a token. */
export async function* readEvents(
  response: Response
): AsyncGenerator<{ name: string; data: unknown }> {
  let rest = ''
  for await (const text of readText(response)) {
    const blocks = (rest + text).split('\n\n')
    rest = blocks.pop() ?? ''
    for (const block of blocks) {
      const [, name, data] = /(?:^|\n)event: (\w+)\ndata: ([^\n]*)/.exec(block) ?? []
      if (name !== undefined && data !== undefined) yield { name, data: JSON.parse(data) }
    }
  }
}
