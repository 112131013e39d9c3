import { request as httpRequest, type IncomingHttpHeaders } from 'node:http'
import { expectMatchesOpenApi } from './described.ts'

export interface HttpResponse {
  readonly status: number
  readonly headers: Readonly<Record<string, string | undefined>>
  readonly bytes: Buffer
  readonly text: string
}

export interface RequestParts {
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: string | Uint8Array
  readonly signal?: AbortSignal
}

/**
 * Sends `line` ("METHOD PATH", not normalized) on a new connection, and checks the response against
 * /openapi.json.
 */
export async function sendRequest(
  url: URL,
  line: string,
  { headers = {}, body, signal }: RequestParts = {}
): Promise<HttpResponse> {
  const [method = '', path = ''] = line.split(' ')
  const { hostname, port } = url
  const result = await new Promise<HttpResponse>((resolve, reject) => {
    const options = { method, path, headers, agent: false, ...(signal && { signal }) } as const
    const request = httpRequest({ hostname, port, ...options })
    request.on('error', reject).on('response', (response) => {
      const chunks: Buffer[] = []
      response.on('data', (chunk: Buffer) => chunks.push(chunk)).on('error', reject)
      response.on('end', () => {
        const bytes = Buffer.concat(chunks)
        const { statusCode: status = 0 } = response
        resolve({
          status,
          headers: flattenHeaders(response.headers),
          bytes,
          text: bytes.toString()
        })
      })
    })
    request.end(body)
  })
  expectMatchesOpenApi(method, path, result)
  return result
}

function flattenHeaders(headers: IncomingHttpHeaders): Record<string, string | undefined> {
  return Object.fromEntries(Object.entries(headers).map(([name, value]) => [name, String(value)]))
}

export function codeOf(result: HttpResponse): string {
  return errorIn(result).code
}

export function messageOf(result: HttpResponse): string {
  return errorIn(result).message
}

function errorIn({ text }: HttpResponse): { readonly code: string; readonly message: string } {
  return (JSON.parse(text) as { readonly error: { code: string; message: string } }).error
}
