/**
 * Converts one of esbuild's chunks from an ES module to a script, because Node can use a code cache
 * from memory only for scripts. esbuild cannot split CommonJS output, and its own conversion would
 * put a getter in front of every call between chunks.
 *
 * The script evaluates to a `Chunk` (`src/executable-chunks.ts`). Imports are copied once, so a
 * chunk must not change a variable that it exports after it has been evaluated.
 */
import { parse, type AnyNode, type Identifier, type ImportDeclaration, type Literal } from 'acorn'

/** The nodes that are assigned to, as `type.field`. */
const TARGETS: ReadonlySet<string> = new Set([
  'AssignmentExpression.left',
  'ForInStatement.left',
  'ForOfStatement.left',
  'UpdateExpression.argument',
])

/** The parts of a destructuring target that are targets too. */
const PATTERN_PARTS: ReadonlySet<string> = new Set([
  'ArrayPattern.elements',
  'AssignmentPattern.left',
  'ObjectPattern.properties',
  'Property.value',
  'RestElement.argument',
])

/** The code in these nodes may run after the chunk has been evaluated. */
const DEFERRED = /Function|PropertyDefinition/

interface Position {
  readonly isTarget: boolean
  readonly isDeferred: boolean
}

interface Edit {
  readonly start: number
  readonly end: number
  readonly text: string
}

/** @throws if the chunk assigns to an export, or exports in a form that esbuild does not use */
export function chunkScript(source: string): string {
  const imports: ImportDeclaration[] = []
  const edits: Edit[] = []
  const assigned = new Set<string>()
  const exported = new Set<string>()
  // Without a prototype, V8 stores the exports in a hash table instead of a map for each of them.
  const fields = ['__proto__:null']
  visit(parse(source, { ecmaVersion: 'latest', sourceType: 'module' }), (node, position) => {
    const { start, end } = node
    if (node.type === 'Identifier' && position.isTarget && position.isDeferred)
      assigned.add(node.name)
    else if (node.type === 'ImportExpression') {
      edits.push({ start, end: start + 'import'.length, text: '$import' })
    } else if (node.type === 'ImportDeclaration') {
      imports.push(node)
      edits.push({ start, end, text: ';' })
    } else if (node.type === 'ExportSpecifier') {
      exported.add(nameOf(node.local))
      fields.push(`${nameOf(node.exported)}:${nameOf(node.local)}`)
    } else if (node.type === 'ExportNamedDeclaration' && !node.declaration && !node.source) {
      edits.push({ start, end, text: ';' })
    } else if (node.type === 'ExportDefaultDeclaration') {
      // esbuild writes this only for a CommonJS package, whose fields are named exports too.
      edits.push({ start, end: node.declaration.start, text: 'var $default=' })
      fields.push('...$default', 'default:$default')
    } else if (node.type.startsWith('Export')) {
      throw new Error(`unsupported export: ${source.slice(start, start + 80)}`)
    }
  })
  // esbuild renames local variables that would shadow a top-level one, so names are unambiguous.
  for (const name of exported.intersection(assigned)) {
    throw new Error(`"${name}" is exported and reassigned; export a function that returns it`)
  }
  const names = JSON.stringify(imports.map((node) => node.source.value))
  // The parentheses make V8 compile the function eagerly, so that it is in the code cache.
  return `({imports:${names},evaluate:(function(require,$import){"use strict";
${imports.map(importStatements).join('')}${applyEdits(source, edits)}
return{${fields.join(',\n')}}})})`
}

/** Only Node's built-in modules are imported as a whole. Their default export is the module. */
function importStatements({ source, specifiers }: ImportDeclaration): string {
  const named = specifiers.filter((specifier) => specifier.type === 'ImportSpecifier')
  const fields = named.map(({ imported, local }) => `${nameOf(imported)}:${local.name}`)
  const targets = specifiers
    .filter(({ type }) => type !== 'ImportSpecifier')
    .map(({ local }) => local.name)
  if (fields.length > 0) targets.push(`{${fields.join(',')}}`)
  // A `const` would be checked for initialisation at every use.
  return targets.map((target) => `var ${target}=require(${source.raw});\n`).join('')
}

function nameOf(node: Identifier | Literal): string {
  return node.type === 'Identifier' ? node.name : JSON.stringify(node.value)
}

function applyEdits(source: string, edits: readonly Edit[]): string {
  let result = ''
  let position = 0
  for (const { start, end, text } of edits.toSorted((a, b) => a.start - b.start)) {
    result += source.slice(position, start) + text
    position = end
  }
  return result + source.slice(position)
}

/** Calls `onNode` for every node of a syntax tree. */
function visit(
  node: AnyNode,
  onNode: (node: AnyNode, position: Position) => void,
  position: Position = { isTarget: false, isDeferred: false },
): void {
  onNode(node, position)
  const isDeferred = position.isDeferred || DEFERRED.test(node.type)
  for (const [field, value] of Object.entries(node)) {
    if (typeof value !== 'object') continue
    const location = `${node.type}.${field}`
    const isTarget = TARGETS.has(location) || (position.isTarget && PATTERN_PARTS.has(location))
    for (const child of (Array.isArray(value) ? value : [value]) as (Partial<AnyNode> | null)[]) {
      if (typeof child?.type === 'string') visit(child as AnyNode, onNode, { isTarget, isDeferred })
    }
  }
}
