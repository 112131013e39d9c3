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
  /** Also from `markZodType`. `required` lists a preprocessed field, although it may be missing. */
  readonly mayBeMissing?: true
}

/** What Zod passes to its option `override`. */
interface ZodNode {
  readonly zodSchema?: {
    readonly _zod?: { readonly def: { readonly type: string }; readonly optin?: string }
  }
  readonly jsonSchema: { exactType?: string; mayBeMissing?: true }
}

const ZOD_TYPES: readonly string[] = ['string', 'number', 'boolean', 'bigint', 'date']

function markZodType({ zodSchema, jsonSchema }: ZodNode): void {
  const type = zodSchema?._zod?.def.type ?? ''
  if (ZOD_TYPES.includes(type)) jsonSchema.exactType = type === 'date' ? 'Date' : type
  if (zodSchema?._zod?.optin === 'optional') jsonSchema.mayBeMissing = true
}

type Side = 'input' | 'output'

/** The part of Standard JSON Schema that describes a validator. */
interface JsonSchemaSource {
  readonly jsonSchema?: Record<Side, (options: object) => JsonSchema>
}

/** Describes the rows of a validator. The result is empty if the validator does not reveal them. */
export function jsonSchemaOf(schema: Schema, side: Side): JsonSchema {
  const { jsonSchema } = schema['~standard'] as JsonSchemaSource
  // Without `unrepresentable: 'any'`, Zod throws for dates and bigints.
  const libraryOptions = { unrepresentable: 'any', override: markZodType }
  try {
    return jsonSchema?.[side]({ target: 'draft-2020-12', libraryOptions }) ?? {}
  } catch {
    // The standard lets a validator throw if JSON Schema cannot express its rules.
    return {}
  }
}

/** The columns that the validator fills in if its input lacks them, other than with null. */
export function defaultedColumnsOf(input: JsonSchema, output: JsonSchema): string[] {
  return Object.entries(output.properties ?? {}).flatMap(([name, field]) => {
    // JSON Schema cannot express every default.
    const isOptional = !input.required?.includes(name) || input.properties?.[name]?.mayBeMissing
    const isAdded = isOptional && output.required?.includes(name)
    return (field.default === undefined ? isAdded : field.default !== null) ? name : []
  })
}

/** Whether every row has a value other than null in the column. */
export function isAlwaysSet({ required, properties }: JsonSchema, column: string): boolean {
  const admitsNull = ({ type, anyOf, oneOf }: JsonSchema): boolean =>
    [type].flat().includes('null') || (anyOf ?? oneOf ?? []).some(admitsNull)
  return required?.includes(column) === true && !admitsNull(properties?.[column] ?? {})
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
