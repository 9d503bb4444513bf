/**
 * The rules of a `.dockerignore` file. Unlike in `.gitignore`, every pattern is relative to the
 * root of the context, and an exception can bring back a file from an excluded directory. The last
 * rule that matches a path or one of its parents decides. Source: Docker's manual, "Build context";
 * the corner cases behave as in moby/patternmatcher.
 */
import { posix } from 'node:path'
import { sourceError } from './errors.ts'

interface Rule {
  readonly isException: boolean
  /** Matches the paths that the pattern names, and everything below them. */
  readonly expression: RegExp
  /** The text before the pattern's first wildcard. */
  readonly prefix: string
  /** The largest number of components in a path that the pattern names. */
  readonly depthMax: number
}

/** Splits a pattern into wildcards, character classes, escapes and single characters. */
const TOKEN = /\*\*\/?|\[(?:\\.|[^\]\\])+\]|\\.|./gsu
const WILDCARD = /[*?[\\]/

/** Decides which paths of a build context are left out. Paths are relative to its root. */
export class IgnoreRules {
  readonly #rules: readonly Rule[]

  private constructor(rules: readonly Rule[]) {
    this.#rules = rules
  }

  /** @throws INVALID_ARGUMENT with the file and line of a malformed pattern */
  static parse(text: string, file: string): IgnoreRules {
    const rules = text.split('\n').flatMap((line, index) => {
      if (line.startsWith('#') || line.trim() === '') return []
      try {
        return [parseRule(line.trim())]
      } catch (error) {
        if (!(error instanceof SyntaxError)) throw error
        const advice = 'put a backslash before any "[", "!" or "\\" that is part of a name'
        throw sourceError({ file, line: index + 1 }, `invalid pattern "${line.trim()}": ${advice}`)
      }
    })
    return new IgnoreRules(rules)
  }

  /** Returns these rules with an exception for each of the paths. */
  keeping(paths: readonly string[]): IgnoreRules {
    const patterns = paths.map((path) => path.replaceAll(/[*?[\\]/g, String.raw`\$&`))
    return new IgnoreRules([...this.#rules, ...patterns.map((item) => compileRule(item, true))])
  }

  excludes(path: string): boolean {
    return this.#rules.findLast((rule) => rule.expression.test(path))?.isException === false
  }

  /** Whether an exception could match something below an excluded directory. */
  mayIncludeBelow(directory: string): boolean {
    const decisive = this.#rules.findLastIndex((rule) => rule.expression.test(directory))
    const start = `${directory}/`
    const depth = directory.split('/').length
    return this.#rules
      .slice(decisive + 1)
      .filter(({ isException, depthMax }) => isException && depthMax > depth)
      .some(({ prefix }) => prefix.startsWith(start) || start.startsWith(prefix))
  }
}

/** @throws SyntaxError */
function parseRule(line: string): Rule {
  const isException = line.startsWith('!')
  const pattern = isException ? line.slice(1).trim() : line
  if (pattern === '') throw new SyntaxError('an exception needs a pattern')
  return compileRule(posix.normalize(pattern).replaceAll(/^\/(?=.)|(?<=.)\/$/g, ''), isException)
}

/** @throws SyntaxError */
function compileRule(pattern: string, isException: boolean): Rule {
  const tokens = pattern.match(TOKEN) ?? []
  // Docker reads `**.log` as "ends with .log", provided that no other wildcard follows.
  const isSuffix = tokens[0] === '**' && !WILDCARD.test(pattern.slice(2))
  const parts = tokens.map((token, index) => {
    if (!token.startsWith('**')) return tokenSource(token)
    return isSuffix || index === tokens.length - 1 ? '.*' : '(?:.*/)?'
  })
  return {
    isException,
    expression: new RegExp(`^${parts.join('')}(?:/|$)`, 'su'),
    prefix: pattern.split(WILDCARD)[0] ?? '',
    depthMax: pattern.includes('**') ? Infinity : pattern.split('/').length,
  }
}

/** Translates a token other than `**` to a regular expression. @throws SyntaxError */
function tokenSource(token: string): string {
  if (token === '*') return '[^/]*'
  if (token === '?') return '[^/]'
  if (token === '[' || token === '\\') throw new SyntaxError(`unfinished "${token}"`)
  if (!token.startsWith('[')) return literalSource(token)
  const members = token
    .slice(1, -1)
    .replaceAll(/\\.|[^-^]/gsu, (member: string) => literalSource(member))
  return `[${members}]`
}

/** Matches one character, which may be preceded by a backslash. */
function literalSource(token: string): string {
  const codePoint = token.codePointAt(token.startsWith('\\') ? 1 : 0) ?? 0
  return `\\u{${codePoint.toString(16)}}`
}
