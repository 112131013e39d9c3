import { request as httpRequest, type IncomingHttpHeaders } from 'node:http'
import { Compile, type Validator } from 'typebox/schema'
import { expect } from 'vitest'
import { openApiDocument } from '../../../src/interfaces/http/api/openapi.ts'
import { API, type EndpointName } from '../../../src/interfaces/http/api/table.ts'
import { createRouter } from '../../../src/interfaces/http/url-router.ts'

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

interface ResponseDescription {
  readonly headers?: Readonly<Record<string, { readonly schema: object }>>
  readonly content?: Readonly<Record<string, { readonly schema: object }>>
}

interface Document {
  readonly paths: Readonly<
    Record<string, Record<string, { readonly responses: Record<string, ResponseDescription> }>>
  >
}

const document: object = JSON.parse(JSON.stringify(openApiDocument(API)))
const { paths } = resolveReferences(document) as Document
const route = createRouter<EndpointName>(API)

const validators = new Map<object, Validator>()

const API_HEADERS = /^(etag|retry-after|www-authenticate|keymesh-.*)$/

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

function resolveReferences(node: unknown): unknown {
  if (typeof node !== 'object' || node === null) return node
  if (Array.isArray(node)) return node.map(resolveReferences)
  if ('$ref' in node) {
    const steps = String(node.$ref).replace('#/', '').split('/')
    return resolveReferences(
      steps.reduce<unknown>((from, step) => (from as Record<string, unknown>)[step], document)
    )
  }
  return Object.fromEntries(
    Object.entries(node).map(([name, child]) => [name, resolveReferences(child)])
  )
}

function expectMatchesOpenApi(method: string, url: string, response: HttpResponse): void {
  const target = route(method, url)
  if (target === undefined) {
    expect(response.status === 404 || response.status === 401 || response.status === 403).toBe(true)
    return
  }
  const label = `${method} ${url.slice(0, 80)}: ${response.status} ${response.text.slice(0, 200)}`
  const { responses } = paths[API[target.endpoint].path]?.[method.toLowerCase()] ?? {
    responses: {}
  }
  const described = responses[response.status]
  expect(described, label).toBeDefined()
  expectHeaders(described?.headers ?? {}, response, label)
  const [type, body] = Object.entries(described?.content ?? {})[0] ?? []
  if (body === undefined) {
    expect(response.text, label).toBe('')
    return
  }
  if (type !== '*/*') expect(response.headers['content-type']?.split(';')[0], label).toBe(type)
  if (type === 'application/json') {
    expect(validatorOf(body.schema).Errors(JSON.parse(response.text))[1], label).toEqual([])
  }
}

function expectHeaders(
  headers: NonNullable<ResponseDescription['headers']>,
  response: HttpResponse,
  label: string
) {
  const known = new Map(
    Object.entries(headers).map(([name, header]) => [name.toLowerCase(), header])
  )
  for (const [name, text] of Object.entries(response.headers)) {
    if (!API_HEADERS.test(name)) continue
    const schema = known.get(name)?.schema
    expect(schema, `${name} of ${label}`).toBeDefined()
    const value = schema !== undefined && 'minimum' in schema ? Number(text) : text
    expect(validatorOf(schema ?? {}).Errors(value)[1], `${name} of ${label}`).toEqual([])
  }
}

function validatorOf(schema: object): Validator {
  const validator = validators.get(schema) ?? Compile(schema)
  validators.set(schema, validator)
  return validator
}
