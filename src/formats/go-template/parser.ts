/**
 * Builds a syntax tree from tokens. Source: Go, package `text/template`, "Actions" and "Pipelines".
 */
import { unquote } from './quoting.ts'
import type { Position, Token } from './lexer.ts'
import { TemplateError, fromByteString, type Value } from './value.ts'

/** One element of a command. */
export type Operand =
  | { readonly type: 'constant'; readonly value: Value }
  | { readonly type: 'dot' }
  | { readonly type: 'variable'; readonly name: string }
  | { readonly type: 'function'; readonly name: string }
  | { readonly type: 'field'; readonly of: Operand; readonly name: string }
  | { readonly type: 'pipe'; readonly pipe: Pipe }

/** A pipeline. Each command receives the previous command's result as its last argument. */
export interface Pipe {
  /** The variables that receive the result, including their `$`. */
  readonly variables: readonly string[]
  /** Whether the variables are assigned (`=`) rather than declared (`:=`). */
  readonly isAssignment: boolean
  readonly commands: readonly (readonly [Operand, ...Operand[]])[]
}

/** An action with a body: `if`, `with` or `range`. */
export interface Control {
  readonly pipe: Pipe
  readonly body: readonly Step[]
  /** The `else` branch. */
  readonly otherwise: readonly Step[]
}

/** Literal text or an action. */
export type Step =
  | { readonly type: 'text'; readonly text: string }
  | ({ readonly action: number } & (
      | { readonly type: 'print'; readonly pipe: Pipe }
      | ({ readonly type: 'if' | 'with' | 'range' } & Control)
      | { readonly type: 'template'; readonly name: string; readonly pipe: Pipe | undefined }
      | { readonly type: 'break' | 'continue' }
    ))

/** A parsed template, with the named templates that it defines. */
export interface ParsedTemplate {
  readonly steps: readonly Step[]
  readonly defined: ReadonlyMap<string, readonly Step[]>
}

/** Maximum nesting depth of actions and parentheses. */
const DEPTH_MAX = 200

/** Parses one template. */
export class Parser {
  readonly #tokens: readonly Token[]
  readonly #position: Position
  readonly #functions: ReadonlySet<string>
  readonly #defined = new Map<string, readonly Step[]>()
  /** The variables in scope at the current position. */
  #variables: string[] = ['$']
  #offset = 0
  #depth = 0
  #rangeDepth = 0

  constructor(tokens: readonly Token[], position: Position, functions: ReadonlySet<string>) {
    this.#tokens = tokens
    this.#position = position
    this.#functions = functions
  }

  /** @throws TemplateError */
  parse(): ParsedTemplate {
    const { steps, closing } = this.#parseSteps()
    if (closing !== undefined) throw new TemplateError(`unexpected ${closing}`)
    return { steps, defined: this.#defined }
  }

  /** Parses steps up to the closing `end` or `else`, leaving the rest of that action unread. */
  #parseSteps(): { readonly steps: readonly Step[]; readonly closing?: 'end' | 'else' } {
    const steps: Step[] = []
    for (let token = this.#next(); token !== undefined; token = this.#next()) {
      if (token.kind === 'text') {
        steps.push({ type: 'text', text: token.text })
        continue
      }
      const word = this.#peek()
      const name = word?.kind === 'name' ? word.text : ''
      if (name === 'end' || name === 'else') {
        this.#next()
        return { steps, closing: name }
      }
      steps.push(...this.#parseAction(name, token.action))
    }
    return { steps }
  }

  #parseAction(name: string, action: number): readonly Step[] {
    switch (name) {
      case 'if':
      case 'with':
      case 'range':
        this.#next()
        return [this.#parseControl(name, action)]
      case 'define':
      case 'block':
        this.#next()
        return this.#parseDefinition(name, action)
      case 'template': {
        this.#next()
        const target = this.#expectString()
        const pipe = this.#peek()?.kind === 'end' ? undefined : this.#parsePipe()
        this.#expectEnd()
        return [{ type: 'template', action, name: target, pipe }]
      }
      case 'break':
      case 'continue':
        if (this.#functions.has(name)) break
        this.#next()
        if (this.#rangeDepth === 0) throw new TemplateError(`${name} outside range`)
        this.#expectEnd()
        return [{ type: name, action }]
      default:
    }
    const pipe = this.#parsePipe()
    this.#expectEnd()
    return [{ type: 'print', action, pipe }]
  }

  #parseControl(type: 'if' | 'with' | 'range', action: number): Step {
    return this.#nested(() => {
      const scopeStart = this.#variables.length
      const pipe = this.#parsePipe(type === 'range')
      this.#expectEnd()
      if (type === 'range') this.#rangeDepth += 1
      const { steps: body, closing } = this.#parseSteps()
      if (type === 'range') this.#rangeDepth -= 1
      const otherwise = this.#parseElse(type, closing)
      this.#variables.length = scopeStart
      return { type, action, pipe, body, otherwise }
    })
  }

  #parseElse(type: 'if' | 'with' | 'range', closing: 'end' | 'else' | undefined): readonly Step[] {
    if (closing === undefined) throw new TemplateError(`${type} without end`)
    const next = this.#peek()
    if (closing === 'else' && next?.kind === 'name' && next.text === type && type !== 'range') {
      this.#next()
      return [this.#parseControl(type, next.action)]
    }
    this.#expectEnd()
    if (closing === 'end') return []
    const { steps, closing: last } = this.#parseSteps()
    if (last !== 'end') throw new TemplateError(`${type} without end`)
    this.#expectEnd()
    return steps
  }

  /** Parses a definition. A `block` also calls the template that it defines. */
  #parseDefinition(type: 'define' | 'block', action: number): readonly Step[] {
    return this.#nested(() => {
      const name = this.#expectString()
      const pipe = type === 'block' ? this.#parsePipe() : undefined
      this.#expectEnd()
      const variables = this.#variables
      const rangeDepth = this.#rangeDepth
      this.#variables = ['$']
      this.#rangeDepth = 0
      const { steps, closing } = this.#parseSteps()
      if (closing !== 'end') throw new TemplateError(`${type} without end`)
      this.#expectEnd()
      this.#variables = variables
      this.#rangeDepth = rangeDepth
      this.#defined.set(name, steps)
      return type === 'block' ? [{ type: 'template', action, name, pipe }] : []
    })
  }

  #parsePipe(isRange = false): Pipe {
    const { variables, isAssignment } = this.#parseTargets(isRange)
    const commands: [Operand, ...Operand[]][] = []
    do {
      const command = this.#parseCommand()
      const [first] = command
      if (commands.length > 0 && (first.type === 'constant' || first.type === 'dot')) {
        throw new TemplateError('cannot pipe into a constant')
      }
      commands.push(command)
    } while (this.#accept('|'))
    if (!isAssignment) this.#variables.push(...variables)
    return { variables, isAssignment, commands }
  }

  /** Parses `$x :=` or `$x =`, and in a range also `$i, $x :=`. */
  #parseTargets(isRange: boolean): Pick<Pipe, 'variables' | 'isAssignment'> {
    const [first, second, third, fourth] = this.#tokens.slice(this.#offset, this.#offset + 4)
    const noTargets = { variables: [], isAssignment: false }
    if (first?.kind !== 'variable') return noTargets
    const isPair = isRange && isPunctuation(second, ',') && third?.kind === 'variable'
    const sign = isPair ? fourth : second
    if (!isPunctuation(sign, ':=') && !isPunctuation(sign, '=')) return noTargets
    this.#offset += isPair ? 4 : 2
    const variables = isPair ? [first.text, third.text] : [first.text]
    const isAssignment = sign?.text === '='
    if (isAssignment) for (const name of variables) this.#assertDeclared(name)
    return { variables, isAssignment }
  }

  #parseCommand(): [Operand, ...Operand[]] {
    const operands: Operand[] = []
    for (let token = this.#peek(); token !== undefined; token = this.#peek()) {
      if (token.kind === 'end' || isPunctuation(token, '|') || isPunctuation(token, ')')) break
      if (operands.length > 0 && !token.hasSpaceBefore)
        throw new TemplateError('unexpected character')
      operands.push(this.#parseOperand())
    }
    const [first, ...rest] = operands
    if (first === undefined) throw new TemplateError('missing value')
    if (first.type === 'constant' && first.value === undefined) {
      throw new TemplateError('nil is not a command')
    }
    return [first, ...rest]
  }

  #parseOperand(): Operand {
    let operand = this.#parseTerm()
    for (
      let next = this.#peek();
      next?.kind === 'field' && !next.hasSpaceBefore;
      next = this.#peek()
    ) {
      this.#next()
      operand = { type: 'field', of: operand, name: next.text }
    }
    return operand
  }

  #parseTerm(): Operand {
    const token = this.#next()
    switch (token?.kind) {
      case 'string':
        return { type: 'constant', value: token.text }
      case 'number':
        return { type: 'constant', value: parseNumber(token.text) }
      case 'character':
        return { type: 'constant', value: parseCharacter(token.text) }
      case 'field':
        return { type: 'field', of: { type: 'dot' }, name: token.text }
      case 'variable':
        this.#assertDeclared(token.text)
        return { type: 'variable', name: token.text }
      case 'name':
        return this.#parseIdentifier(token.text)
      default:
    }
    if (isPunctuation(token, '.')) return { type: 'dot' }
    if (!isPunctuation(token, '(')) throw new TemplateError('unexpected character')
    const pipe = this.#nested(() => this.#parsePipe())
    if (!this.#accept(')')) throw new TemplateError('unclosed left parenthesis')
    return { type: 'pipe', pipe }
  }

  #parseIdentifier(name: string): Operand {
    if (name === 'nil') return { type: 'constant', value: undefined }
    if (name === 'true' || name === 'false') return { type: 'constant', value: name === 'true' }
    if (this.#functions.has(name)) return { type: 'function', name }
    throw new TemplateError('unknown function')
  }

  #assertDeclared(name: string): void {
    if (!this.#variables.includes(name)) throw new TemplateError('undefined variable')
  }

  #expectString(): string {
    const token = this.#next()
    if (token?.kind === 'string') return token.text
    throw new TemplateError('a template name must be a quoted string')
  }

  #expectEnd(): void {
    if (this.#next()?.kind !== 'end') throw new TemplateError('unexpected text')
  }

  #accept(sign: string): boolean {
    if (!isPunctuation(this.#peek(), sign)) return false
    this.#offset += 1
    return true
  }

  #peek(): Token | undefined {
    return this.#tokens[this.#offset]
  }

  #next(): Token | undefined {
    const token = this.#tokens[this.#offset]
    this.#offset += 1
    if (token !== undefined) this.#position.action = token.action
    return token
  }

  #nested<T>(parse: () => T): T {
    this.#depth += 1
    if (this.#depth > DEPTH_MAX) throw new TemplateError('nested too deeply')
    const parsed = parse()
    this.#depth -= 1
    return parsed
  }
}

function isPunctuation(token: Token | undefined, text: string): boolean {
  return token?.kind === 'sign' && token.text === text
}

/** As in Go, `1` is an int and `1.0` is a float64. */
function parseNumber(text: string): bigint | number {
  const plain = text.replaceAll('_', '')
  const sign = plain.startsWith('-') ? -1 : 1
  const digits = plain.replace(/^[+-]/, '')
  const isFloat = /[.eE]/.test(digits) && !/^0[xX]/.test(digits)
  if (isFloat) return sign * Number(digits)
  try {
    return BigInt(sign) * BigInt(digits.replace(/^0(?=\d)/, '0o'))
  } catch {
    throw new TemplateError('invalid number')
  }
}

/** Parses a character constant, which evaluates to its code point. */
function parseCharacter(quoted: string): bigint {
  const [character = '', ...others] = fromByteString(unquote(quoted))
  if (others.length > 0)
    throw new TemplateError('a character constant must contain exactly one character')
  return BigInt(character.codePointAt(0) ?? 0)
}
