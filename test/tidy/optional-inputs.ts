import { readFileSync } from 'node:fs'
import { relative, resolve } from 'node:path'
import {
  API,
  type Checker,
  type Symbol as Declared,
  SignatureKind,
  SymbolFlags,
  type Type,
  TypeFlags
} from 'typescript/sync'

/** An optional field of an object that a program passes to the package. */
export interface OptionalInput {
  /** The file that declares it, and its name, as in `client/api/api.ts ttl`. */
  readonly name: string
  readonly acceptsUndefined: boolean
}

const SOURCES = resolve('src')

/** Asks the compiler for the optional inputs of all entry points in `package.json`. */
export function optionalInputs(): readonly OptionalInput[] {
  const { exports } = JSON.parse(readFileSync('package.json', 'utf8'))
  const files = Object.values<{ types?: string }>(exports).flatMap(({ types }) =>
    types === undefined ? [] : resolve(types.replace('dist', 'src').replace('.d.ts', '.ts'))
  )
  const api = new API({ cwd: resolve('.') })
  try {
    const snapshot = api.createSnapshot({ openProjects: [resolve('tsconfig.build.json')] })
    const [project] = snapshot.getProjects()
    if (project === undefined) throw new Error('the compiler did not open the project')
    const walk = new TypeWalk(project.checker)
    for (const file of files) {
      const source = project.program.getSourceFile(file)
      const module = source && project.checker.getSymbolAtLocation(source)
      if (module === undefined) throw new Error(`${file} is not a module of the project`)
      for (const symbol of project.checker.getExportsOfModule(module)) walk.visitExport(symbol)
    }
    return walk.inputs
  } finally {
    api.close()
  }
}

/** Follows types through fields, parameters and results. Parameters of the API are inputs. */
class TypeWalk {
  readonly inputs: OptionalInput[] = []
  readonly #checker: Checker
  readonly #seen = new Set<string>()

  constructor(checker: Checker) {
    this.#checker = checker
  }

  visitExport(symbol: Declared): void {
    const target =
      symbol.flags & SymbolFlags.Alias ? this.#checker.getAliasedSymbol(symbol) : symbol
    if (target.flags & SymbolFlags.Value) this.#visit(this.#checker.getTypeOfSymbol(target), false)
    if (target.flags & SymbolFlags.Type)
      this.#visit(this.#checker.getDeclaredTypeOfSymbol(target), /Options$/.test(target.name))
  }

  #visit(type: Type | undefined, isInput: boolean): void {
    if (type === undefined || !this.#isNew(`type ${type.id} ${isInput}`)) return
    for (const part of this.#partsOf(type)) this.#visit(part, isInput)
    if (!type.isObjectType()) return
    for (const field of this.#checker.getPropertiesOfType(type)) this.#visitField(field, isInput)
    for (const kind of [SignatureKind.Call, SignatureKind.Construct]) {
      for (const signature of this.#checker.getSignaturesOfType(type, kind)) {
        const { path = '', index } = signature.declaration ?? {}
        // Generic methods return ever new types, so each declaration is visited once.
        if (!isOwn(path) || !this.#isNew(`signature ${path} ${index} ${isInput}`)) continue
        for (const parameter of signature.getParameters())
          this.#visit(this.#checker.getTypeOfSymbol(parameter), !isInput)
        this.#visit(this.#checker.getReturnTypeOfSignature(signature), false)
      }
    }
  }

  #partsOf(type: Type): readonly (Type | undefined)[] {
    if (type.isUnionType() || type.isIntersectionType()) return type.getTypes()
    if (type.isTypeParameter()) return [this.#checker.getConstraintOfTypeParameter(type)]
    if (type.isConditionalType()) return [type.getTrueType(), type.getFalseType()]
    if (!type.isObjectType()) return []
    const values = this.#checker.getIndexInfosOfType(type).map(({ valueType }) => valueType)
    return type.isTypeReference() ? [...values, ...this.#checker.getTypeArguments(type)] : values
  }

  #visitField(field: Declared, isInput: boolean): void {
    const path = field.declarations[0]?.path ?? ''
    if (!isOwn(path) || field.name.includes('#')) return
    const type = this.#checker.getTypeOfSymbol(field)
    if (type === undefined) return
    // The type of an absent field has the flag of `undefined`, but another id.
    const parts = type.isUnionType() ? type.getTypes() : [type]
    const { id } = this.#checker.getUndefinedType()
    const acceptsUndefined = parts.some((it) => it.id === id || it.flags & TypeFlags.Unknown)
    const isForbidden = parts.every(({ flags }) => flags & (TypeFlags.Undefined | TypeFlags.Never))
    const isOptional = field.flags & SymbolFlags.Optional && field.flags & SymbolFlags.Property
    if (isInput && isOptional && !isForbidden)
      this.inputs.push({ name: `${relative(SOURCES, path)} ${field.name}`, acceptsUndefined })
    this.#visit(type, isInput)
  }

  #isNew(key: string): boolean {
    return !this.#seen.has(key) && Boolean(this.#seen.add(key))
  }
}

function isOwn(path: string): boolean {
  return path.toLowerCase().startsWith(SOURCES.toLowerCase())
}
