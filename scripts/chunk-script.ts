/**
 * Converts one of esbuild's chunks from an ES module to a script, because Node can use a code cache
 * from memory only for scripts. esbuild cannot split CommonJS output, and its own conversion would
 * put a getter in front of every call between chunks.
 *
 * The script evaluates to a function that takes `require` and returns the exports. Imports become
 * constants, so a chunk must not change a variable that it exports.
 */
import { parse, type AnyNode, type ImportDeclaration } from 'acorn'
import type { ExportSpecifier, Identifier, Literal } from 'acorn'

/** @throws if the chunk assigns to an export, or exports in a form that esbuild does not use */
export function chunkScript(source: string): string {
  const program = parse(source, { ecmaVersion: 'latest', sourceType: 'module' })
  const imports: string[] = []
  const exports: ExportSpecifier[] = []
  let commonJs: string | undefined
  let body = ''
  let end = 0
  for (const node of program.body) {
    if (node.type === 'ImportDeclaration') imports.push(importStatement(node))
    else if (node.type === 'ExportNamedDeclaration' && !node.declaration && !node.source) {
      exports.push(...node.specifiers)
    } else if (node.type === 'ExportDefaultDeclaration') {
      // esbuild writes this for a CommonJS package, whose importers expect `module.exports`.
      commonJs = source.slice(node.declaration.start, node.declaration.end)
    } else if (node.type.startsWith('Export')) {
      throw new Error(`unsupported export: ${source.slice(node.start, node.start + 80)}`)
    } else continue
    body += `${source.slice(end, node.start)};`
    end = node.end
  }
  refuseAssignments(program, new Set(exports.map(({ local }) => nameOf(local))))
  const fields = exports.map(({ local, exported }) => `${nameOf(exported)}:${nameOf(local)}`)
  body += `${source.slice(end)}\nreturn ${commonJs ?? `{${fields.join(',\n')}}`}`
  return `(function(require){"use strict";${imports.join('\n')}\n${body}})`
}

/** Only Node's built-in modules are imported as a whole. Their default export is the module. */
function importStatement({ source, specifiers }: ImportDeclaration): string {
  const call = `require(${JSON.stringify(source.value)})`
  const named = specifiers.filter((specifier) => specifier.type === 'ImportSpecifier')
  const fields = named.map(({ imported, local }) => `${nameOf(imported)}:${local.name}`)
  const targets = specifiers
    .filter(({ type }) => type !== 'ImportSpecifier')
    .map(({ local }) => local.name)
  if (fields.length > 0) targets.push(`{${fields.join(',')}}`)
  // A `const` would be checked for initialisation at every use.
  return targets.map((target) => `var ${target}=${call};`).join('') || `${call};`
}

function nameOf(node: Identifier | Literal): string {
  return node.type === 'Identifier' ? node.name : JSON.stringify(node.value)
}

/** esbuild renames local variables that would shadow a top-level one, so names are unambiguous. */
function refuseAssignments(node: AnyNode, exported: ReadonlySet<string>, isTarget = false): void {
  if (isTarget && node.type === 'Identifier' && exported.has(node.name)) {
    throw new Error(`"${node.name}" is exported and reassigned; export a function that returns it`)
  }
  for (const [field, value] of Object.entries(node)) {
    const place = `${node.type}.${field}`
    for (const child of Array.isArray(value) ? value : [value]) {
      if (typeof (child as Partial<AnyNode> | null)?.type !== 'string') continue
      const isAssigned = TARGETS.has(place) || (isTarget && PATTERN_PARTS.has(place))
      refuseAssignments(child as AnyNode, exported, isAssigned)
    }
  }
}

const TARGETS: ReadonlySet<string> = new Set([
  'AssignmentExpression.left',
  'ForInStatement.left',
  'ForOfStatement.left',
  'UpdateExpression.argument',
])

/** The places that a destructuring assignment writes to. */
const PATTERN_PARTS: ReadonlySet<string> = new Set([
  'ArrayPattern.elements',
  'AssignmentPattern.left',
  'ObjectPattern.properties',
  'Property.value',
  'RestElement.argument',
])
