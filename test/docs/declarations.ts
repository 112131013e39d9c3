import { readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { parse } from '@babel/parser'

// Reads the declarations of an entry point from its sources, with their doc comments. TypeScript 7
// has no JavaScript API, which TypeDoc would need.

type Statement = ReturnType<typeof parse>['program']['body'][number]
type Container = Extract<Statement, { type: 'ClassDeclaration' | 'TSInterfaceDeclaration' }>
type Span = Pick<Statement, 'start' | 'end' | 'leadingComments'>

/** A name with its overloads, and the file that declares it. */
interface Definition {
  readonly file: SourceFile
  readonly declarations: readonly Declaration[]
}

/** One declaration, or one overload of it. */
export interface Signature {
  readonly name: string
  /** Without a body, members or a value. */
  readonly code: string
  readonly comment: string
}

export interface Member extends Signature {
  readonly isMethod: boolean
}

export interface Declaration extends Signature {
  readonly kind: 'function' | 'const' | 'class' | 'interface' | 'type'
  readonly members: readonly Member[]
}

export interface Api {
  readonly exported: readonly Declaration[]
  /** The types that the exports refer to, but that cannot be imported. */
  readonly supporting: readonly Declaration[]
}

/** `documented` has the names that another page describes, so they are not followed. */
export function readApi(entryPoint: string, documented: readonly string[] = []): Api {
  const entry = SourceFile.at(entryPoint)
  const found = entry.exportedNames().map((name) => {
    const definition = entry.find(name)
    if (definition === undefined) throw new Error(`cannot find ${name} of ${entryPoint}`)
    return definition
  })
  const exported = found.flatMap(({ declarations }) => declarations)
  const supporting: Declaration[] = []
  const seen = new Set([...documented, ...exported.map(({ name }) => name)])
  // The loop also visits the definitions that it appends.
  for (const { file, declarations } of found) {
    for (const name of declarations.flatMap((one) => [one, ...one.members]).flatMap(typeNamesIn)) {
      const definition = seen.has(name) ? undefined : file.find(name)
      if (definition === undefined) continue
      seen.add(name)
      found.push(definition)
      supporting.push(...definition.declarations)
    }
  }
  return { exported, supporting }
}

/** The classes or interfaces among `all` that `declaration` extends, also indirectly. */
export function ancestorsOf(declaration: Declaration, all: readonly Declaration[]): Declaration[] {
  const header = /^(?:class|interface) \w+(?:<[^>]*>)?\s+extends\s(.*)/s
  const [, code = ''] = header.exec(declaration.code) ?? []
  const parents = typeNamesIn({ code }).flatMap((name) => all.filter((one) => one.name === name))
  return parents.flatMap((parent) => [parent, ...ancestorsOf(parent, all)])
}

export function typeNamesIn({ code }: Pick<Signature, 'code'>): string[] {
  return code.replace(/\/\*.*?\*\/|'[^']*'/gs, '').match(/\b[A-Z]\w+/g) ?? []
}

function nameOf(id: { name: string } | { value: string }): string {
  return 'name' in id ? id.name : id.value
}

class SourceFile {
  static readonly #parsed = new Map<string, SourceFile>()
  readonly #statements: readonly Statement[]
  readonly #path: string
  readonly #text: string

  static at(path: string): SourceFile {
    const file = SourceFile.#parsed.get(path) ?? new SourceFile(path)
    SourceFile.#parsed.set(path, file)
    return file
  }

  private constructor(path: string) {
    this.#path = path
    this.#text = readFileSync(path, 'utf8')
    const { program } = parse(this.#text, { sourceType: 'module', plugins: ['typescript'] })
    this.#statements = program.body
  }

  exportedNames(): string[] {
    const names = this.#statements.flatMap((statement) => {
      if (statement.type === 'ExportAllDeclaration')
        throw new Error(`${this.#path} must name what it exports`)
      if (statement.type !== 'ExportNamedDeclaration') return []
      const { declaration, specifiers } = statement
      if (declaration) return this.#describe(declaration)?.name ?? []
      return specifiers.map(({ exported }) => nameOf(exported))
    })
    return [...new Set(names)]
  }

  /** Follows imports and re-exports within the package. */
  find(name: string): Definition | undefined {
    const declarations = this.#declarations(name)
    if (declarations.length > 0) return { file: this, declarations }
    for (const statement of this.#statements) {
      if (!('specifiers' in statement) || !statement.source?.value.startsWith('.')) continue
      const names = (statement.specifiers ?? []).map((one) =>
        nameOf('exported' in one ? one.exported : one.local)
      )
      if (names.includes(name))
        return SourceFile.at(join(dirname(this.#path), statement.source.value)).find(name)
    }
    return undefined
  }

  #declarations(name: string): Declaration[] {
    const found: Declaration[] = []
    for (const statement of this.#statements) {
      const node = statement.type === 'ExportNamedDeclaration' ? statement.declaration : statement
      const declaration = node ? this.#describe(node) : undefined
      if (!node || declaration?.name !== name) continue
      const implementsOverloads = node.type === 'FunctionDeclaration' && found.length > 0
      if (!implementsOverloads) found.push({ ...declaration, comment: docComment(statement) })
    }
    return found
  }

  #describe(node: Statement): Omit<Declaration, 'comment'> | undefined {
    if (node.type === 'VariableDeclaration') {
      const id = node.declarations[0]?.id
      if (id?.type !== 'Identifier') return undefined
      return { kind: 'const', name: id.name, code: this.#code(node, id.end), members: [] }
    }
    if (node.type === 'TSTypeAliasDeclaration')
      return { kind: 'type', name: node.id.name, code: this.#code(node), members: [] }
    if (node.type === 'FunctionDeclaration' || node.type === 'TSDeclareFunction') {
      let code = this.#code(node, node.returnType?.end)
      // A default value may name something private, so its parameter is shown as optional.
      for (const parameter of node.params) {
        if (parameter.type !== 'AssignmentPattern') continue
        code = code.replace(this.#code(parameter), this.#code(parameter.left).replace(':', '?:'))
      }
      return { kind: 'function', name: node.id?.name ?? '', code, members: [] }
    }
    if (node.type !== 'ClassDeclaration' && node.type !== 'TSInterfaceDeclaration') return undefined
    return {
      kind: node.type === 'ClassDeclaration' ? 'class' : 'interface',
      name: node.id?.name ?? '',
      code: this.#code(node, node.body.start),
      members: this.#members(node)
    }
  }

  /**
   * Omits private members, the `name` of an error class, and constructors without a doc comment,
   * which only the library calls.
   */
  #members({ body }: Container): Member[] {
    return body.body.flatMap((node) => {
      const name = 'key' in node ? this.#code(node.key) : ''
      if (name.startsWith('#') || (name === 'constructor' && docComment(node) === '')) return []
      if (name === 'name' && node.type === 'ClassProperty') return []
      const end = node.type === 'ClassMethod' ? node.body.start : node.end
      const code = this.#code(node, end).replace(/^ {2}/gm, '')
      return { name, code, comment: docComment(node), isMethod: node.type.includes('Method') }
    })
  }

  #code(node: Span, end = node.end): string {
    const code = this.#text.slice(node.start ?? 0, end ?? 0)
    return code.replace(/^(async|declare|override) /, '').trim()
  }
}

function docComment({ leadingComments }: Span): string {
  const text = leadingComments?.at(-1)?.value ?? ''
  return text.startsWith('*') ? text.replace(/^ *\* ?/gm, '').trim() : ''
}
