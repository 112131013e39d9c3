// Builders of JSON Schemas that also give each schema a TypeScript type, so that a response body is
// described once.

declare const VALUE: unique symbol

export interface Schema<T> {
  readonly [keyword: string]: unknown
  /** Exists only for the compiler. */
  readonly [VALUE]?: T
}

export type ValueOf<S> = S extends Schema<infer T> ? T : never

type Properties = Readonly<Record<string, Schema<unknown>>>

type ValuesOf<P> = { readonly [Name in keyof P]: ValueOf<P[Name]> }

export const text: Schema<string> = { type: 'string' }
export const flag: Schema<boolean> = { type: 'boolean' }
export const number: Schema<number> = { type: 'number' }
export const integer: Schema<number> = { type: 'integer' }
export const count: Schema<number> = { type: 'integer', minimum: 0 }

export const orNull = <T>({ type }: Schema<T>): Schema<T | null> => ({ type: [type, 'null'] })

export const choice = <const T>(choices: readonly T[]): Schema<T> => ({ enum: choices })

export const list = <T>(items: Schema<T>): Schema<readonly T[]> => ({ type: 'array', items })

export const described = <T>(schema: Schema<T>, description: string): Schema<T> => ({
  ...schema,
  description
})

export function object<R extends Properties, O extends Properties = Record<never, never>>(
  required: R,
  optional?: O
): Schema<ValuesOf<R> & Partial<ValuesOf<NoInfer<O>>>> {
  const properties = { ...required, ...optional }
  return {
    type: 'object',
    required: Object.keys(required),
    additionalProperties: false,
    properties
  }
}
