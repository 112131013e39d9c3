import type { Schema } from './api.ts'

/** The keywords of JSON Schema that tables use. */
export interface JsonSchema {
  readonly type?: string | readonly string[]
  readonly anyOf?: readonly JsonSchema[]
  readonly oneOf?: readonly JsonSchema[]
  readonly properties?: Readonly<Record<string, JsonSchema>>
  readonly required?: readonly string[]
  readonly items?: JsonSchema
  readonly default?: unknown
  readonly patternProperties?: object
  readonly additionalProperties?: unknown
  /** Not a keyword, but added by `markZodType`. `type: 'string'` alone may describe a Date. */
  readonly exactType?: string
}

/** What Zod passes to its option `override`. */
interface ZodNode {
  readonly zodSchema?: { readonly _zod?: { readonly def: { readonly type: string } } }
  readonly jsonSchema: { exactType?: string }
}

const ZOD_TYPES: readonly string[] = ['string', 'number', 'boolean', 'bigint', 'date']

function markZodType({ zodSchema, jsonSchema }: ZodNode): void {
  const type = zodSchema?._zod?.def.type ?? ''
  if (ZOD_TYPES.includes(type)) jsonSchema.exactType = type === 'date' ? 'Date' : type
}

/** The part of Standard JSON Schema that describes a validator's output. */
interface JsonSchemaSource {
  readonly jsonSchema?: { output(options: object): JsonSchema }
}

/** Describes the rows of a validator. The result is empty if the validator does not reveal them. */
export function jsonSchemaOf(schema: Schema): JsonSchema {
  const { jsonSchema } = schema['~standard'] as JsonSchemaSource
  // Without `unrepresentable: 'any'`, Zod throws for dates and bigints.
  const libraryOptions = { unrepresentable: 'any', override: markZodType }
  try {
    return jsonSchema?.output({ target: 'draft-2020-12', libraryOptions }) ?? {}
  } catch {
    // The standard lets a validator throw if JSON Schema cannot express its rules.
    return {}
  }
}

/** Whether an object can have only the fields in `properties`. */
export const isClosed = ({ additionalProperties, patternProperties }: JsonSchema): boolean =>
  additionalProperties === false && patternProperties === undefined

/** The JSON types that a value may have, or undefined if they are not known. */
export function typesOf({ type, anyOf, oneOf }: JsonSchema): readonly string[] | undefined {
  if (type !== undefined) return [type].flat().map((one) => (one === 'integer' ? 'number' : one))
  const members = (anyOf ?? oneOf)?.map(typesOf)
  return members?.every((types) => types !== undefined) ? members.flat() : undefined
}

/** The JavaScript types that a value may have besides null, or undefined if they are not known. */
export function exactTypesOf({ exactType, anyOf }: JsonSchema): readonly string[] | undefined {
  if (exactType !== undefined) return [exactType]
  const members = anyOf?.filter(({ type }) => type !== 'null').map(exactTypesOf)
  return members?.every((types) => types !== undefined) ? members.flat() : undefined
}
