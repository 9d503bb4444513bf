/**
 * Checks the advice of every problem. Many need a rare failure, so this reads their source, and
 * lists each text that an expression can produce.
 */
import { globSync, readFileSync } from 'node:fs'
import { stripTypeScriptTypes } from 'node:module'
import { join } from 'node:path'
import { parse, type AnyNode, type Identifier } from 'acorn'
import test from 'ava'
import { PROBLEM_KINDS } from './problem-kinds.ts'

const ROOT = join(import.meta.dirname, '../..')

/** The sources of problems, other than the files that assign an `Advice`. */
const SOURCES = [
  'control/volumes/*.ts',
  'control/state/site-dependencies.ts',
  'features/{alerts/delivery,floating-ip/!(doctor-check)}.ts',
  'formats/missing-image.ts',
  'node/network/network-failures.ts',
  'runtime/oci/{unenforced-limits,old-conmon,security/selinux-policy}.ts',
  'store/tables/node-limitations.ts',
]

function descendants(value: unknown): AnyNode[] {
  if (typeof value !== 'object' || value === null) return []
  const own = 'type' in value ? [value as AnyNode] : []
  return [...own, ...Object.values(value).flatMap(descendants)]
}

function readSources(): Map<string, AnyNode[]> {
  const options = { cwd: ROOT, exclude: ['**/*.test.ts', '**/testing/**'] }
  const listed = new Set(globSync(SOURCES, options))
  const files = globSync(
    '{api/problems,control,features,formats,node,runtime,store}/**/*.ts',
    options,
  )
    .map((path) => [path, readFileSync(join(ROOT, path), 'utf8')] as const)
    .filter(([path, text]) => listed.has(path) || /\bAdvice(?::| =)/.test(text))
  return new Map(
    files.map(([path, text]) => [
      path,
      descendants(
        parse(stripTypeScriptTypes(text), { ecmaVersion: 'latest', sourceType: 'module' }),
      ),
    ]),
  )
}

function isNamed(node: AnyNode | null, name: RegExp): boolean {
  return node?.type === 'Identifier' && name.test(node.name)
}

/** Returns the expression that a node binds to `name`. */
function boundTo(node: AnyNode, name: RegExp): AnyNode[] {
  if (node.type === 'VariableDeclarator')
    return isNamed(node.id, name) && node.init ? [node.init] : []
  return node.type === 'FunctionDeclaration' && isNamed(node.id, name) ? [node] : []
}

interface Scope {
  readonly file: readonly AnyNode[]
  readonly all: readonly AnyNode[]
}

/** Returns the pieces of an expression that joins texts. */
function partsOf(node: AnyNode): AnyNode[] {
  if (node.type === 'TemplateLiteral')
    return [...node.quasis, ...node.expressions].toSorted((a, b) => a.start - b.start)
  if (node.type === 'BinaryExpression') return [node.left, node.right]
  return node.type === 'ArrayExpression' ? node.elements.flatMap((each) => each ?? []) : []
}

/** Returns the expressions whose value `node` may have. */
function choicesOf(node: AnyNode): AnyNode[] {
  if (node.type === 'ConditionalExpression') return [node.consequent, node.alternate]
  if (node.type === 'LogicalExpression') return [node.left, node.right]
  if (node.type === 'CallExpression') return [node.callee]
  if (node.type === 'ObjectExpression') return node.properties
  if (node.type === 'Property') return [node.value]
  if (node.type === 'ArrowFunctionExpression' && node.expression) return [node.body]
  if (node.type === 'MemberExpression')
    return node.computed || isNamed(node.property, /^(?:join|filter)$/) ? [node.object] : []
  return descendants(node).flatMap(
    (each) => (each.type === 'ReturnStatement' && each.argument) || [],
  )
}

function definitionOf({ name, start }: Identifier, { file, all }: Scope): AnyNode[] {
  const find = (nodes: readonly AnyNode[]): AnyNode[] =>
    nodes.flatMap((each) => boundTo(each, new RegExp(`^${name}$`)))
  const own = find(name.endsWith('_ADVICE') && find(file).length === 0 ? all : file)
  const isHoisted = ({ type }: AnyNode): boolean =>
    type === 'FunctionDeclaration' || /^[A-Z_]+$/.test(name)
  return own.filter((value) => value.end < start || isHoisted(value)).slice(-1)
}

/** A value that only the running program knows appears as `<value>`. */
function textsOf(node: AnyNode, scope: Scope): string[] {
  if (node.type === 'Literal') return [String(node.value)]
  if (node.type === 'TemplateElement') return [node.value.cooked ?? '']
  const parts = partsOf(node).map((part) => textsOf(part, scope))
  if (parts.length > 0)
    return parts.reduce((heads, tails) => heads.flatMap((head) => tails.map((tail) => head + tail)))
  const choices = node.type === 'Identifier' ? definitionOf(node, scope) : choicesOf(node)
  return choices.length === 0 ? ['<value>'] : choices.flatMap((each) => textsOf(each, scope))
}

function allAdvice(): string[] {
  const sources = readSources()
  const all = [...sources.values()].flat()
  const name = /^(?:[Aa]dvice|holdAdvice)$/
  const texts = [...sources].flatMap(([path, file]) =>
    file
      .flatMap((node) =>
        node.type === 'Property' && isNamed(node.key, name) ? node.value : boundTo(node, name),
      )
      .flatMap((value) => textsOf(value, { file, all }))
      .map((text) => `${path}: ${text}`),
  )
  return [...new Set(texts)]
}

test('the advice of every problem follows the rules', (t) => {
  const advice = allAdvice()
  const matching = (pattern: RegExp): string[] => advice.filter((text) => pattern.test(text))
  const command = String.raw`(?<!dpkg-reconfigure )\bskein [a-z]`
  t.true(matching(new RegExp(command)).length > PROBLEM_KINDS.length)
  t.deepEqual(matching(new RegExp(`${command}.*${command}`)), [], 'it has one command')
  const trailer = String.raw`(?:[;,)"\`]| (?:on|and|or|to) )`
  t.deepEqual(matching(new RegExp(`${command}.*${trailer}`)), [], 'the command comes last')
  t.deepEqual(matching(/skein node (?:rm|demote|revoke)/), [], 'there is one way to remove a node')
  t.not(matching(/skein machine rm --gone </).length, 0)
})
