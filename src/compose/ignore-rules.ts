/**
 * The rules of a `.dockerignore` file. Unlike in `.gitignore`, every pattern is relative to the
 * root of the context, and an exception can bring back a file from an excluded directory. The last
 * rule that matches a path or one of its parents decides. Source: Docker's manual, "Build context";
 * the corner cases behave as in moby/patternmatcher.
 */
import { posix } from 'node:path'
import { sourceError } from './errors.ts'
import { literalPart, matchEnds, wildcardPart, type PatternPart } from '../formats/wildcards.ts'

interface Rule {
  readonly isException: boolean
  readonly parts: readonly PatternPart[]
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
    return this.#rules.findLast((rule) => covers(rule, path))?.isException === false
  }

  /** Whether an exception could match something below an excluded directory. */
  mayIncludeBelow(directory: string): boolean {
    const decisive = this.#rules.findLastIndex((rule) => covers(rule, directory))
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
    if (!token.startsWith('**')) return tokenPart(token)
    const anything = wildcardPart('*')
    return isSuffix || index === tokens.length - 1 ? anything : { ...anything, endsWith: '/' }
  })
  return {
    isException,
    parts,
    prefix: pattern.split(WILDCARD)[0] ?? '',
    depthMax: pattern.includes('**') ? Infinity : pattern.split('/').length,
  }
}

/** Whether the rule names the path or one of its parents. */
function covers({ parts }: Rule, path: string): boolean {
  const characters = Array.from(path)
  return matchEnds(parts, characters).some((end) => (characters[end] ?? '/') === '/')
}

/** Translates a token other than `**`. @throws SyntaxError */
function tokenPart(token: string): PatternPart {
  if (token === '[' || token === '\\') throw new SyntaxError(`unfinished "${token}"`)
  if (token.startsWith('\\')) return literalPart(token.slice(1))
  if (!token.startsWith('[')) return wildcardPart(token, '/')
  const members = token.slice(1, -1).replaceAll(/\\.|[^-^]/gsu, escapeCharacter)
  // This matches a single character, so it cannot backtrack.
  const expression = new RegExp(`[${members}]`, 'u')
  return { accepts: (character) => expression.test(character) }
}

/** Escapes one character, which may be preceded by a backslash. */
function escapeCharacter(token: string): string {
  const codePoint = token.codePointAt(token.startsWith('\\') ? 1 : 0) ?? 0
  return `\\u{${codePoint.toString(16)}}`
}
