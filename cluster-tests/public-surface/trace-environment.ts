/**
 * Preloaded with `--import trace-environment.ts?file=PATH`. Appends the name of each environment
 * variable that the process reads to that file.
 */
import { appendFileSync } from 'node:fs'

const file = new URL(import.meta.url).searchParams.get('file') ?? ''
const seen = new Set<string>()

process.env = new Proxy(process.env, {
  get(variables, name): string | undefined {
    if (typeof name !== 'string') return undefined
    if (!seen.has(name)) appendFileSync(file, `${name}\n`)
    seen.add(name)
    return variables[name]
  },
  set: (variables, name, value): boolean => Reflect.set(variables, name, value),
})
