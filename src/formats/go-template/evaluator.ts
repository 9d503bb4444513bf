/** Evaluates a parsed template. Source: Go, package `text/template`. */
import type { Position } from './lexer.ts'
import type { Control, Operand, ParsedTemplate, Pipe, Step } from './parser.ts'
import { formatOutput } from './printing.ts'
import { TemplateError, isList, isMap, isStruct, isTrue, sortedEntries } from './value.ts'
import type { Value } from './value.ts'

/** A function that templates can call. @throws TemplateError */
export interface TemplateFunction {
  readonly call: (...values: Value[]) => Value
  /** The minimum and maximum number of arguments. */
  readonly arity: readonly [min: number, max: number]
}

/** The functions and methods that a template can use in addition to its data. */
export interface TemplateFunctions {
  readonly functions: ReadonlyMap<string, TemplateFunction>
  /** Methods such as `.Label "tier"`, which get their receiver as the first argument. */
  readonly methods?: ReadonlyMap<string, TemplateFunction>
  /** Supplies the value of a missing map key. If omitted, a missing key is an error. */
  readonly missing?: (map: ReadonlyMap<string, Value>, name: string) => Value
}

/** Maximum number of steps in one expansion, so that a template cannot stall the daemon. */
const STEPS_MAX = 100_000
/** Each this many bytes in the arguments of a function count as a step. */
const BYTES_PER_STEP = 256
/** Maximum output of one expansion, far more than a secret or config can hold. */
const OUTPUT_BYTES_MAX = 8_000_000
/** Maximum nesting depth of template calls. */
const TEMPLATE_DEPTH_MAX = 100

/** A control-flow statement that skips the remaining steps. */
type Jump = 'break' | 'continue' | undefined

interface Variable {
  readonly name: string
  value: Value
}

/** Evaluates one template once. */
export class Evaluator {
  readonly #parsed: ParsedTemplate
  readonly #functions: TemplateFunctions
  readonly #position: Position
  readonly #output: string[] = []
  #bytes = 0
  #steps = 0
  #depth = 0
  #variables: Variable[] = []

  constructor(parsed: ParsedTemplate, functions: TemplateFunctions, position: Position) {
    this.#parsed = parsed
    this.#functions = functions
    this.#position = position
  }

  /** Returns the template's output for `data`. @throws TemplateError */
  run(data: Value): string {
    this.#evalTemplate(this.#parsed.steps, data)
    return this.#output.join('')
  }

  /** Runs a template in a new scope, whose only variable is its data. */
  #evalTemplate(steps: readonly Step[], data: Value): void {
    this.#depth += 1
    if (this.#depth > TEMPLATE_DEPTH_MAX)
      throw new TemplateError('template calls are nested too deeply')
    const outer = this.#variables
    this.#variables = [{ name: '$', value: data }]
    this.#walk(steps, data)
    this.#variables = outer
    this.#depth -= 1
  }

  #walk(steps: readonly Step[], dot: Value): Jump {
    const scopeStart = this.#variables.length
    for (const step of steps) {
      const jump = this.#evalStep(step, dot)
      if (jump === undefined) continue
      this.#variables.length = scopeStart
      return jump
    }
    this.#variables.length = scopeStart
    return undefined
  }

  #evalStep(step: Step, dot: Value): Jump {
    this.#countStep()
    if (step.type === 'text') {
      this.#write(step.text)
      return undefined
    }
    this.#position.action = step.action
    switch (step.type) {
      case 'print': {
        const value = this.#evalPipe(step.pipe, dot)
        if (step.pipe.variables.length === 0) this.#write(formatOutput(value))
        return undefined
      }
      case 'if':
      case 'with':
        return this.#withScope(() => {
          const value = this.#evalPipe(step.pipe, dot)
          if (!isTrue(value)) return this.#walk(step.otherwise, dot)
          return this.#walk(step.body, step.type === 'with' ? value : dot)
        })
      case 'range':
        return this.#withScope(() => this.#evalRange(step, dot))
      case 'template': {
        const steps = this.#parsed.defined.get(step.name)
        if (steps === undefined) throw new TemplateError('unknown template')
        this.#evalTemplate(
          steps,
          step.pipe === undefined ? undefined : this.#evalPipe(step.pipe, dot),
        )
        return undefined
      }
      case 'break':
      case 'continue':
        return step.type
      default:
        return step satisfies never
    }
  }

  #withScope(walk: () => Jump): Jump {
    const scopeStart = this.#variables.length
    const jump = walk()
    this.#variables.length = scopeStart
    return jump
  }

  #evalRange({ pipe, body, otherwise }: Control, dot: Value): Jump {
    const value = this.#evalPipe({ ...pipe, variables: [] }, dot)
    const [first, second] = pipe.variables
    let isEmpty = true
    for (const [key, item] of rangeEntries(value)) {
      isEmpty = false
      this.#countStep()
      const scopeStart = this.#variables.length
      if (second !== undefined) this.#assign(pipe, second, item)
      if (first !== undefined) this.#assign(pipe, first, second === undefined ? item : key)
      const jump = this.#walk(body, item)
      this.#variables.length = scopeStart
      if (jump === 'break') break
    }
    return isEmpty ? this.#walk(otherwise, dot) : undefined
  }

  #evalPipe(pipe: Pipe, dot: Value): Value {
    let result: readonly Value[] = []
    for (const command of pipe.commands) result = [this.#evalCommand(command, dot, result)]
    const [value] = result
    for (const name of pipe.variables) this.#assign(pipe, name, value)
    return value
  }

  #assign({ isAssignment }: Pipe, name: string, value: Value): void {
    const existing = isAssignment ? this.#findVariable(name) : undefined
    if (existing === undefined) this.#variables.push({ name, value })
    else existing.value = value
  }

  #findVariable(name: string): Variable | undefined {
    return this.#variables.findLast((variable) => variable.name === name)
  }

  /** Evaluates a command. `piped` holds the result of the previous command, if any. */
  #evalCommand(
    [first, ...rest]: readonly [Operand, ...Operand[]],
    dot: Value,
    piped: readonly Value[],
  ): Value {
    if (first.type === 'function') return this.#call(first.name, rest, dot, piped)
    if (rest.length + piped.length === 0) return this.#evalOperand(first, dot)
    const method = first.type === 'field' ? this.#functions.methods?.get(first.name) : undefined
    if (first.type === 'field' && method !== undefined) {
      return this.#apply(method, [first.of, ...rest], dot, piped)
    }
    throw new TemplateError('only functions accept arguments')
  }

  #call(name: string, operands: readonly Operand[], dot: Value, piped: readonly Value[]): Value {
    this.#countStep()
    if (name === 'and' || name === 'or') return this.#shortCircuit(name, operands, dot, piped)
    return this.#apply(this.#functions.functions.get(name), operands, dot, piped)
  }

  #apply(
    callee: TemplateFunction | undefined,
    operands: readonly Operand[],
    dot: Value,
    piped: readonly Value[],
  ): Value {
    const count = operands.length + piped.length
    if (callee === undefined || count < callee.arity[0] || count > callee.arity[1]) {
      throw new TemplateError('wrong number of arguments')
    }
    const values = operands.map((operand) => this.#evalOperand(operand, dot))
    // Otherwise a few steps could double a string until it fills the memory.
    for (const value of [...values, ...piped])
      this.#countStep(typeof value === 'string' ? Math.floor(value.length / BYTES_PER_STEP) : 0)
    return callee.call(...values, ...piped)
  }

  /** Evaluates `and` or `or` with short-circuiting. */
  #shortCircuit(
    name: 'and' | 'or',
    operands: readonly Operand[],
    dot: Value,
    piped: readonly Value[],
  ): Value {
    if (operands.length + piped.length === 0) throw new TemplateError('wrong number of arguments')
    let value: Value
    for (const operand of operands) {
      value = this.#evalOperand(operand, dot)
      if (isTrue(value) === (name === 'or')) return value
    }
    return piped.length === 0 ? value : piped[0]
  }

  #evalOperand(operand: Operand, dot: Value): Value {
    switch (operand.type) {
      case 'constant':
        return operand.value
      case 'dot':
        return dot
      case 'variable':
        return this.#findVariable(operand.name)?.value
      case 'function':
        return this.#call(operand.name, [], dot, [])
      case 'pipe':
        return this.#evalPipe(operand.pipe, dot)
      case 'field':
        return this.#evalField(this.#evalOperand(operand.of, dot), operand.name)
      default:
        return operand satisfies never
    }
  }

  #evalField(value: Value, name: string): Value {
    const { missing } = this.#functions
    if (missing !== undefined && isMap(value) && !value.has(name)) return missing(value, name)
    return getField(value, name)
  }

  #write(text: string): void {
    this.#bytes += text.length
    if (this.#bytes > OUTPUT_BYTES_MAX) throw new TemplateError('the output is too long')
    this.#output.push(text)
  }

  #countStep(count = 1): void {
    this.#steps += count
    if (this.#steps > STEPS_MAX) throw new TemplateError('the template takes too many steps')
  }
}

function getField(value: Value, name: string): Value {
  if (isMap(value) && value.has(name)) return value.get(name)
  if (isMap(value)) throw new TemplateError('no such key in the map')
  if (isStruct(value) && Object.hasOwn(value, name)) return value[name]
  throw new TemplateError('unknown field')
}

function* rangeEntries(value: Value): Generator<readonly [Value, Value]> {
  if (isMap(value)) yield* sortedEntries(value)
  else if (isList(value)) {
    for (const [index, item] of value.entries()) yield [BigInt(index), item]
  } else if (typeof value === 'bigint') {
    for (let index = 0n; index < value; index += 1n) yield [index, index]
  } else if (value !== undefined) throw new TemplateError('range cannot iterate over this value')
}
