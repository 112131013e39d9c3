import { readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { parse } from '@babel/parser'

// Reads the declarations of an entry point from its sources, with their doc comments. TypeScript 7
// has no JavaScript API, which TypeDoc would need.

type Statement = ReturnType<typeof parse>['program']['body'][number]
type Container = Extract<Statement, { type: 'ClassDeclaration' | 'TSInterfaceDeclaration' }>
type Span = Pick<Statement, 'start' | 'end' | 'leadingComments'>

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

/** `entryPoint` must consist of statements like `export { name } from './file.ts'`. */
export function readApi(entryPoint: string): Api {
  const exported: Declaration[] = []
  const others: Declaration[] = []
  for (const statement of new SourceFile(entryPoint).statements) {
    if (statement.type !== 'ExportNamedDeclaration' || !statement.source)
      throw new Error(`${entryPoint}:${statement.loc?.start.line} is not a named re-export`)
    const names = statement.specifiers.map(({ exported: id }) =>
      'name' in id ? id.name : id.value
    )
    const file = new SourceFile(join(dirname(entryPoint), statement.source.value))
    for (const declaration of file.declarations()) {
      if (names.includes(declaration.name)) exported.push(declaration)
      else if (declaration.kind === 'type' || declaration.kind === 'interface')
        others.push(declaration)
    }
  }
  const used = new Set(exported.flatMap((one) => [one, ...one.members]).flatMap(typeNamesIn))
  return { exported, supporting: others.filter(({ name }) => used.has(name)) }
}

/** The classes or interfaces among `all` that `declaration` extends, also indirectly. */
export function ancestorsOf(declaration: Declaration, all: readonly Declaration[]): Declaration[] {
  const [, code = ''] = /^(?:class|interface) .*\sextends\s(.*)/s.exec(declaration.code) ?? []
  const parents = typeNamesIn({ code }).flatMap((name) => all.filter((one) => one.name === name))
  return parents.flatMap((parent) => [parent, ...ancestorsOf(parent, all)])
}

export function typeNamesIn({ code }: Pick<Signature, 'code'>): string[] {
  return code.replace(/\/\*.*?\*\/|'[^']*'/gs, '').match(/\b[A-Z]\w+/g) ?? []
}

class SourceFile {
  readonly statements: readonly Statement[]
  readonly #text: string

  constructor(path: string) {
    this.#text = readFileSync(path, 'utf8')
    const { program } = parse(this.#text, { sourceType: 'module', plugins: ['typescript'] })
    this.statements = program.body
  }

  declarations(): Declaration[] {
    const found: Declaration[] = []
    for (const statement of this.statements) {
      const node = statement.type === 'ExportNamedDeclaration' ? statement.declaration : statement
      const declaration = node && this.#describe(node)
      if (!declaration) continue
      const implementsOverloads =
        node.type === 'FunctionDeclaration' && found.at(-1)?.name === declaration.name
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

  /** Omits private members, and constructors because only the library creates its errors. */
  #members({ body }: Container): Member[] {
    return body.body.flatMap((node) => {
      if (!('key' in node)) throw new Error(`cannot document the member ${this.#code(node)}`)
      const name = this.#code(node.key)
      if (name.startsWith('#') || name === 'constructor') return []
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
