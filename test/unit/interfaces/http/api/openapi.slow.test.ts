import { Compile, Meta } from 'typebox/schema'
import { expect, test } from 'vitest'
import { openApiDocument } from '../../../../../src/interfaces/http/api/openapi.ts'
import { API } from '../../../../../src/interfaces/http/api/table.ts'
import type { Endpoint } from '../../../../../src/interfaces/http/api/types.ts'
import { OPENAPI_3_1 } from './openapi-schema.ts'

const document = JSON.parse(JSON.stringify(openApiDocument(API))) as Document

interface Operation {
  readonly operationId: string
  readonly parameters: readonly { readonly name: string; readonly in: string }[]
  readonly responses: Readonly<Record<string, object>>
}

interface Document {
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>
}

/** Yields the value and every object nested in it. */
function* objectsIn(at: unknown): Generator<Record<string, unknown>> {
  if (typeof at !== 'object' || at === null) return
  yield at as Record<string, unknown>
  for (const child of Object.values(at)) yield* objectsIn(child)
}

test('the document conforms to OpenAPI 3.1', () => {
  const [, errors] = Compile(OPENAPI_3_1).Errors(document)
  expect(errors).toEqual([])
})

test('the OpenAPI schema of these tests rejects invalid documents', () => {
  const shape = Compile(OPENAPI_3_1)
  const { openapi: _, ...unversioned } = document as Document & { openapi: string }
  expect(shape.Check(unversioned)).toBe(false)
  const get = { operationId: 'x', responses: { 200: { content: {} } } }
  expect(shape.Check({ ...document, paths: { '/a': { get } } })).toBe(false)
  expect(shape.Check({ ...document, paths: { a: {} } })).toBe(false)
  expect(shape.Check({ ...document, paths: { '/a': { fetch: {} } } })).toBe(false)
})

test('every schema is valid JSON Schema 2020-12', () => {
  const meta = Compile(Meta['https://json-schema.org/draft/2020-12/schema'])
  const schemas = [...objectsIn(document)].flatMap(({ schema }) => schema ?? [])
  expect(schemas.length).toBeGreaterThan(40)
  const distinct = new Map(schemas.map((schema) => [JSON.stringify(schema), schema]))
  for (const schema of distinct.values()) expect(meta.Errors(schema)[1]).toEqual([])
  expect(meta.Check({ type: 'number', minimum: 'x' })).toBe(false)
})

test('every reference resolves', () => {
  const references = [...objectsIn(document)].flatMap(({ $ref }) => $ref ?? [])
  expect(references.length).toBeGreaterThan(10)
  for (const reference of references) {
    const steps = String(reference).replace('#/', '').split('/')
    const found = steps.reduce<unknown>(
      (at, step) => (at as Record<string, unknown>)[step],
      document
    )
    expect(found, String(reference)).toBeTypeOf('object')
  }
})

test('every endpoint is documented under a unique operation id', () => {
  const operations = Object.entries(document.paths).flatMap(([path, operations]) =>
    Object.entries(operations).map(([method, { operationId, parameters }]) => ({
      at: `${method} ${path}`,
      operationId,
      names: parameters.map(({ name }) => name)
    }))
  )
  expect(new Set(operations.map(({ operationId }) => operationId)).size).toBe(operations.length)
  for (const { path, method, head, query, headers } of Object.values<Endpoint>(API)) {
    for (const one of head ? [method, 'HEAD'] : [method]) {
      const found = operations.find(({ at }) => at === `${one.toLowerCase()} ${path}`)
      expect(found?.names).toEqual(expect.arrayContaining(Object.keys({ ...query, ...headers })))
    }
  }
})

test('every JSON response has a named schema that lists its required fields', () => {
  const operations = Object.values(document.paths).flatMap((methods) => Object.values(methods))
  for (const { operationId, responses } of operations) {
    const { content = {} } = (responses[200] ?? {}) as { content?: Record<string, object> }
    const json = content['application/json']
    if (json === undefined) continue
    expect(JSON.stringify(json), operationId).toMatch(/^{"schema":{("anyOf":\[{)?"\$ref"/)
  }
  const { schemas } = Reflect.get(document, 'components')
  for (const name of ['FileInfo', 'ListedFile', 'FolderPage', 'DeleteFileResponse']) {
    const { required, properties } = schemas[name]
    expect(Object.keys(properties)).toEqual(expect.arrayContaining(required))
  }
})
