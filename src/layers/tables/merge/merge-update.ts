import type { Issue, Validation } from '../api.ts'
import { cellOf, isObject, isSameValue, type Row } from '../row.ts'
import { matchValidated } from './array-matching.ts'
import type { InputValue } from './origins.ts'

// A Standard Schema reveals nothing but its output. So what it does to the stored row, and would do
// without the update, is told apart from the effects of the update by comparing outputs.

type Validate = (row: Row) => Validation<unknown> | Promise<Validation<unknown>>

/**
 * Returns `output`, the validated `input`, with the stored values wherever only the validator has
 * changed them, such as by stripping an unknown field or transforming a value again. Values that
 * the validator computes from an updated one are taken from `output`.
 */
export async function mergeUpdate(
  input: InputValue,
  output: Row,
  validate: Validate
): Promise<Row> {
  // To learn which of the omitted fields the validator knows, validate the input with them.
  const rejected = new Set<string>()
  let probe: unknown
  for (let known = -1; hasOmitted(input) && rejected.size > known;) {
    known = rejected.size
    const result = await validate(withOmitted(input, rejected) as Row)
    if (result.issues === undefined) probe = result.value
    else for (const name of result.issues.flatMap(namesOf)) rejected.add(name)
  }
  return mergeObject(input, output, { probe, rejected })
}

/** Shows which fields the validator knows. */
interface Evidence {
  /** The same part of the output for the input with its omitted fields, if that is valid. */
  readonly probe: unknown
  /** The names of the fields that the validator has complained about. */
  readonly rejected: ReadonlySet<string>
}

const namesOf = ({ path = [] }: Issue): string[] =>
  Array.from(path, (part) => String(typeof part === 'object' ? part.key : part))

const hasOmitted = ({ omitted, parts }: InputValue): boolean =>
  omitted.length > 0 || [...parts.values()].some(hasOmitted)

function withOmitted(input: InputValue, rejected: ReadonlySet<string>): unknown {
  const { value, origin, omitted, parts } = input
  if (!hasOmitted(input)) return value
  if (Array.isArray(value)) return Array.from(parts.values(), (one) => withOmitted(one, rejected))
  return Object.fromEntries([
    ...Array.from(parts, ([name, part]) => [name, withOmitted(part, rejected)]),
    ...omitted.filter((n) => !rejected.has(n)).map((n) => [n, origin?.parts.get(n)?.value])
  ])
}

function merge(input: InputValue | undefined, output: unknown, evidence: Evidence): unknown {
  if (input === undefined) return output
  const { value, origin } = input
  const isUnchanged = origin !== undefined && isSameValue(origin.value, value)
  if (isUnchanged && isSameValue((origin.baseline ?? { value: output }).value, output)) {
    return origin.value
  }
  if (isObject(value) && isObject(output)) return mergeObject(input, output, evidence)
  if (!Array.isArray(value) || !Array.isArray(output)) return output
  const { probe, rejected } = evidence
  const probes = Array.isArray(probe) && probe.length === output.length ? probe : []
  return matchValidated(output, value).map((at, i) =>
    merge(input.parts.get(at ?? -1), output[i], { probe: probes[i], rejected })
  )
}

function mergeObject(input: InputValue, output: Row, { probe, rejected }: Evidence): Row {
  const fields = new Map(Object.entries(output))
  for (const [key, part] of input.parts) {
    const name = String(key)
    const inner = { probe: isObject(probe) ? cellOf(probe, name) : undefined, rejected }
    const merged = merge(part, cellOf(output, name), inner)
    // The caller cannot change a field that the validator strips, except by removing it.
    const isIgnored = merged === undefined && part.value !== undefined && isStripped(input, name)
    const value = isIgnored ? input.origin?.parts.get(name)?.value : merged
    if (value !== undefined) fields.set(name, value)
  }
  for (const name of unknownOmitted(input, { probe, rejected })) {
    if (fields.get(name) === undefined) fields.set(name, input.origin?.parts.get(name)?.value)
  }
  return Object.fromEntries(fields)
}

/** Whether the validator removes the field from the stored object. */
function isStripped({ origin }: InputValue, name: string): boolean {
  const baseline = origin?.parts.get(name)?.baseline
  return baseline !== undefined && baseline.value === undefined
}

/**
 * The omitted fields that the validator does not know, so that the caller cannot have meant them.
 */
function unknownOmitted(input: InputValue, { probe, rejected }: Evidence): readonly string[] {
  const { omitted, origin } = input
  if (!isObject(probe)) return omitted.filter((name) => isStripped(input, name))
  const unknown = omitted.filter((name) => !rejected.has(name) && cellOf(probe, name) === undefined)
  // If a field was known before, the object has become another member of a union. It inherits
  // nothing from the former one.
  const wasKnown = (name: string) => origin?.parts.get(name)?.baseline?.value !== undefined
  return unknown.some(wasKnown) ? [] : unknown
}
