/**
 * The exports of raft-ts, with their types flattened into one entry per member, parameter and union
 * variant. Entries describe structure only, so private types and parameters can be renamed freely.
 */
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { API, ModifierFlags, SignatureKind, SymbolFlags, TypeFlags } from 'typescript/sync'
import type { Checker, NodeHandle, Project, Symbol as TypeSymbol, Type } from 'typescript/sync'
import { ROOT } from '../../scripts/daemon-process.ts'

export interface RaftSurface {
  /** Entries such as `raft-ts/storage exports LogStore`. */
  readonly raftExports: string[]
  /** Entries such as `Raft.apply(0): Uint8Array`. */
  readonly raftTypes: string[]
}

/**
 * Describes the library in the checkout at `root`. An exported type is described once and referred
 * to by name elsewhere. To compare with an earlier release's recorded surface, pass that release's
 * exports as `baseline`. Types that were first exported after that release are then expanded in
 * place, as they are in the record.
 */
export function describeRaft(
  root: string,
  scratchDirectory: string,
  baseline?: readonly string[],
): RaftSurface {
  const entryPoints = readEntryPoints(join(root, 'src/raft'))
  const config = join(scratchDirectory, 'tsconfig.json')
  const compilerOptions = { typeRoots: [join(ROOT, 'node_modules/@types')] }
  const files = [...entryPoints.values()]
  const settings = { extends: join(root, 'tsconfig.json'), compilerOptions, files, include: [] }
  writeFileSync(config, JSON.stringify(settings))
  const compiler = new API({ cwd: root })
  try {
    const project = compiler.createSnapshot({ openProjects: [config] }).getProject(config)
    if (project === undefined) throw new Error(`TypeScript could not open ${config}`)
    const all = [...entryPoints].flatMap(([name, file]) => listExports(project, name, file))
    const symbols = all.filter(({ entry }) => baseline?.includes(entry) ?? true)
    const walker = new TypeWalker(project.checker, new Map(symbols.map((e) => [e.name, e.symbol])))
    return { raftExports: all.map(({ entry }) => entry), raftTypes: [...walker.describeExports()] }
  } finally {
    compiler.close()
  }
}

function readEntryPoints(directory: string): Map<string, string> {
  const manifest = join(directory, 'package.json')
  // Release 0.1.0 had no manifest and a single entry point.
  const { exports } = existsSync(manifest)
    ? (JSON.parse(readFileSync(manifest, 'utf8')) as { exports: Record<string, string> })
    : { exports: { '.': './index.ts' } }
  const modules = Object.entries(exports).filter(([, file]) => file.endsWith('.ts'))
  return new Map(modules.map(([name, file]) => [join('raft-ts', name), join(directory, file)]))
}

interface Export {
  readonly entry: string
  readonly name: string
  readonly symbol: TypeSymbol
}

function listExports({ checker, program }: Project, entryPoint: string, file: string): Export[] {
  const source = program.getSourceFile(file)
  const module = source && checker.getSymbolAtLocation(source)
  if (module === undefined) throw new Error(`${file} is not a module`)
  return checker.getExportsOfModule(module).map((symbol) => ({
    entry: `${entryPoint} exports ${symbol.name}`,
    name: symbol.name,
    symbol: symbol.flags & SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol,
  }))
}

class TypeWalker {
  readonly #checker: Checker
  readonly #exports: ReadonlyMap<string, TypeSymbol>
  /** IDs of the types currently being expanded, used to stop at recursive types. */
  readonly #expanding = new Set<number>()

  constructor(checker: Checker, exports: ReadonlyMap<string, TypeSymbol>) {
    this.#checker = checker
    this.#exports = exports
  }

  *describeExports(): Generator<string> {
    for (const [name, symbol] of this.#exports) {
      if (symbol.flags & SymbolFlags.Type) {
        yield* this.#expand(name, this.#checker.getDeclaredTypeOfSymbol(symbol))
      }
      const value = symbol.flags & SymbolFlags.Value && this.#checker.getTypeOfSymbol(symbol)
      if (value) yield* this.#expand(`typeof ${name}`, value)
    }
  }

  // Describes an exported or built-in type by its name, and expands any other type.
  *#describe(path: string, type: Type | undefined): Generator<string> {
    if (type === undefined || this.#expanding.has(type.id)) return
    const name = this.#publicName(type)
    if (name === undefined) {
      yield* this.#expand(path, type)
      return
    }
    yield `${path}: ${name}`
    const typeArguments = type.isTypeReference() ? this.#checker.getTypeArguments(type) : []
    for (const [index, argument] of typeArguments.entries()) {
      yield* this.#describe(`${path}<${index}>`, argument)
    }
  }

  #publicName(type: Type): string | undefined {
    if (type.isObjectType() && this.#checker.isTupleType(type)) return 'tuple'
    const symbol = type.getAliasSymbol() ?? (type.isObjectType() ? type.getSymbol() : undefined)
    if (symbol === undefined) return undefined
    if (this.#exports.get(symbol.name)?.id === symbol.id) return symbol.name
    const isNominal = symbol.flags & (SymbolFlags.Class | SymbolFlags.Interface)
    return isNominal && isBuiltIn(symbol) ? symbol.name : undefined
  }

  *#expand(path: string, type: Type): Generator<string> {
    this.#expanding.add(type.id)
    if (type.isUnionType() || type.isIntersectionType()) {
      for (const part of type.getTypes())
        yield* this.#describe(path + this.#variantLabel(part), part)
    } else if (type.isObjectType()) {
      yield* this.#describeMembers(path, type)
    } else {
      yield `${path}: ${type.isTypeParameter() ? 'generic' : this.#primitiveName(type)}`
    }
    this.#expanding.delete(type.id)
  }

  #primitiveName(type: Type): string {
    return type.flags & TypeFlags.UniqueESSymbol ? 'symbol' : this.#checker.typeToString(type)
  }

  /** Returns the label of a union variant, such as `{vote}` if its `type` is `'vote'`. */
  #variantLabel(type: Type): string {
    const tag = type.isObjectType() ? this.#checker.getPropertyOfType(type, 'type') : undefined
    const value = tag && this.#checker.getTypeOfSymbol(tag)
    return value?.isStringLiteralType() === true ? `{${value.value}}` : ''
  }

  *#describeMembers(path: string, type: Type): Generator<string> {
    const checker = this.#checker
    for (const member of checker.getPropertiesOfType(type)) {
      // Members inherited from built-in types such as Error are not ours.
      if (!isPublic(member) || isBuiltIn(member)) continue
      // The compiler numbers symbol keys: `__@asyncDispose@12`.
      const name = member.name.replace(/^__(@\w+)@\d+$/, '$1')
      yield `${path}.${name}`
      yield* this.#describe(`${path}.${name}`, checker.getTypeOfSymbol(member))
    }
    for (const { valueType } of checker.getIndexInfosOfType(type)) {
      yield* this.#describe(`${path}[key]`, valueType)
    }
    for (const kind of [SignatureKind.Call, SignatureKind.Construct]) {
      for (const signature of checker.getSignaturesOfType(type, kind)) {
        if (isRestricted(signature.declaration)) continue
        for (const [index, parameter] of signature.getParameters().entries()) {
          yield* this.#describe(`${path}(${index})`, checker.getTypeOfSymbol(parameter))
        }
        yield* this.#describe(`${path}()`, checker.getReturnTypeOfSignature(signature))
      }
    }
  }
}

/** Whether TypeScript, Node or a dependency declares the symbol. */
function isBuiltIn({ declarations }: TypeSymbol): boolean {
  return declarations.some(({ path }) => path.endsWith('.d.ts'))
}

function isPublic({ name, valueDeclaration }: TypeSymbol): boolean {
  return !/^(?:__)?#|^prototype$/.test(name) && !isRestricted(valueDeclaration)
}

/** Whether the declaration is `private` or `protected`. */
function isRestricted(declaration: NodeHandle | undefined): boolean {
  const node = declaration?.resolve()
  const flags = node !== undefined && 'modifierFlags' in node ? Number(node.modifierFlags) : 0
  return (flags & ModifierFlags.NonPublicAccessibilityModifier) !== 0
}
