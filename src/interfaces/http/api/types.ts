import type { Code } from '../../../base/protocol/errors.ts'

// All schemas are JSON Schema 2020-12, the dialect of OpenAPI 3.1, so the same objects validate
// requests and document them.

type Method = 'GET' | 'PUT' | 'POST' | 'DELETE' | 'PATCH'

/** `title` completes the error message "NAME must be ...", so it includes the unit. */
interface Described {
  readonly title?: string
  readonly description?: string
}

export interface NumberSchema extends Described {
  readonly type: 'integer' | 'number'
  readonly title: string
  readonly minimum: number
  readonly maximum: number
  readonly default?: number
}

interface EnumSchema extends Described {
  readonly type: 'string'
  readonly enum: readonly string[]
  readonly default?: string
}

interface StringSchema extends Described {
  readonly type: 'string'
  readonly pattern?: string
  readonly title: string
}

interface BooleanSchema extends Described {
  readonly type: 'boolean'
  readonly default?: boolean
}

export type ParameterSchema = NumberSchema | EnumSchema | StringSchema | BooleanSchema

/** Schemas by parameter name. Header names are in lower case. */
export type Parameters = Readonly<Record<string, ParameterSchema>>

type ValueOf<S> = S extends { readonly type: 'integer' | 'number' }
  ? number
  : S extends { readonly type: 'boolean' }
    ? boolean
    : S extends { readonly enum: readonly (infer Choices)[] }
      ? Choices
      : string

export type ValuesOf<P extends Parameters> = { readonly [Name in keyof P]?: ValueOf<P[Name]> }

/** A body that is not `required` may be empty. */
export type BodyShape =
  | { readonly type: 'bytes'; readonly description: string }
  | { readonly type: 'json'; readonly required: boolean; readonly schema: object }

export interface ResponseShape {
  readonly description: string
  /** The media type and schema of the body, if there is one. */
  readonly content?: readonly [type: string, schema: object]
  /** The schema of a JSON body, if `content` allows any media type. */
  readonly jsonSchema?: object
  /** Keys of `RESPONSE_HEADERS`. */
  readonly headers?: readonly string[]
  /** OpenAPI header objects for the headers that have another meaning in this response. */
  readonly ownHeaders?: Readonly<Record<string, object>>
}

/** `user` admits any authenticated caller. The route or its backend then checks the keys. */
export type Permission = 'user' | 'monitor' | 'admin'

export interface Endpoint {
  readonly method: Method
  /**
   * A `{name}` parameter also matches slashes. The handler receives adjacent parameters joined into
   * one value.
   */
  readonly path: `/${string}`
  readonly summary: string
  readonly description?: string
  /** A GET endpoint that also serves HEAD. */
  readonly head?: true
  /** The endpoint skips the token and origin checks. */
  readonly anonymous?: true
  /** See `permissionOf` for the default. */
  readonly permission?: Permission
  readonly query: Parameters
  readonly headers: Parameters
  readonly body?: BodyShape
  /** Keyed by HTTP status. */
  readonly responses: Readonly<Record<number, ResponseShape>>
  readonly errors: readonly Code[]
}

/** By operation id. */
export type Endpoints = Readonly<Record<string, Endpoint>>

/** An endpoint of the cluster needs `monitor` to read and `admin` to change, unless it says so. */
export function permissionOf({ permission, path, method }: Endpoint): Permission {
  const ofCluster = method === 'GET' ? 'monitor' : 'admin'
  return permission ?? (path.startsWith('/v1/cluster') ? ofCluster : 'user')
}
