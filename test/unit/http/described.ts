import { Compile } from 'typebox/schema'
import { expect } from 'vitest'
import { openApiDocument } from '../../../src/http/api/openapi.ts'
import { API, type EndpointName } from '../../../src/http/api/table.ts'
import { createRouter } from '../../../src/http/url-router.ts'
import type { HttpResponse } from './ask.ts'

interface ResponseDescription {
  readonly headers?: Readonly<Record<string, { readonly schema: object }>>
  readonly content?: Readonly<Record<string, { readonly schema: object }>>
}

interface Document {
  readonly paths: Readonly<
    Record<string, Record<string, { readonly responses: Record<string, ResponseDescription> }>>
  >
}

const document = openApiDocument(API)
const { paths } = resolveReferences(document) as Document
const route = createRouter<EndpointName>(API)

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

export function expectMatchesOpenApi(method: string, url: string, response: HttpResponse): void {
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
  expect(response.headers['content-type']?.split(';')[0], label).toBe(type)
  if (type === 'application/json') {
    expect(Compile(body.schema).Errors(JSON.parse(response.text))[1], label).toEqual([])
  }
}

const API_HEADERS = /^(etag|retry-after|www-authenticate|keymesh-.*)$/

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
    expect(Compile(schema ?? {}).Errors(value)[1], `${name} of ${label}`).toEqual([])
  }
}
