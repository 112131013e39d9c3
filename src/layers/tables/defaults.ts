import type { JsonSchema } from './json-schema.ts'
import { matchValidated } from './merge/array-matching.ts'
import { cellOf, isObject } from './row.ts'

// A row that older code stored lacks the fields that the schema has gained since. Their defaults
// come from the validator's output, because JSON Schema cannot express a Date or a computed
// default.

/** Whether `value` lacks, at any depth, a field that the validator's output always has. */
export function lacksField(schema: JsonSchema, value: unknown): boolean {
  const { anyOf, oneOf, items, properties = {}, required = [] } = schema
  if (!Array.isArray(value) && !isObject(value)) return false
  const members = (anyOf ?? oneOf)?.filter(({ type }) => type !== 'null')
  if (members !== undefined) return members.every((member) => lacksField(member, value))
  if (!isObject(value)) return items !== undefined && value.some((one) => lacksField(items, one))
  return Object.entries(properties).some(([name, field]) => {
    const cell = cellOf(value, name)
    if (cell !== undefined) return lacksField(field, cell)
    return required.includes(name) || field.default !== undefined
  })
}

/**
 * Returns `stored` with the fields that only `output` has, at any depth. Its other values stay,
 * although the validator may have transformed them again.
 */
export function withDefaults<T>(stored: T, output: unknown): T {
  if (Array.isArray(stored) && Array.isArray(output)) {
    const filled = [...stored]
    for (const [i, at] of matchValidated(output, stored).entries()) {
      if (at !== undefined) filled[at] = withDefaults(stored[at], output[i])
    }
    return filled as T
  }
  if (!isObject(stored) || !isObject(output)) return stored
  const fields = new Map(Object.entries(stored))
  for (const [name, value] of Object.entries(output)) {
    const cell = fields.get(name)
    if (value !== undefined)
      fields.set(name, cell === undefined ? value : withDefaults(cell, value))
  }
  return Object.fromEntries(fields) as T
}
