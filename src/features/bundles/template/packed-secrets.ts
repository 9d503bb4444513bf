/** Keeps secrets out of a bundle. Each function returns the reasons to refuse the stack. */
import { realpathSync, statSync } from 'node:fs'
import { shellWord } from '../../../base/wording.ts'
import { parseSources } from '../../../compose/document.ts'
import type { Variables } from '../../../compose/interpolate.ts'
import type { Stack } from '../../../compose/load.ts'
import { localFiles } from '../../../compose/local-files.ts'
import { findClearText } from './clear-text.ts'
import type { RecordingFiles } from './recording-files.ts'

/** A variable without a default. */
const REQUIRED_VARIABLE = /\$(?:[A-Za-z_]|\{\w+(?:\}|:?\?))/

/** Reads each whole file, because a secret that is overridden or not inherited is packed too. */
export function literalSecrets(files: RecordingFiles, stackFiles: Iterable<string>): string[] {
  return [...stackFiles].flatMap((file) => {
    const secrets = parseSources(files.readText(file), file).flatMap(({ tree }) => {
      const section = tree.entries.get('secrets')
      return section?.kind === 'mapping' ? [...section.entries] : []
    })
    return secrets.flatMap(([key, secret]) => {
      const content = secret.kind === 'mapping' ? secret.entries.get('content') : undefined
      const text = content?.kind === 'leaf' ? content.text : null
      if (text === null || REQUIRED_VARIABLE.test(text.replaceAll('$$', ''))) return []
      const advice = 'use "file", "environment" or "external"'
      return `${file}:${content?.line}: secret ${key}: a bundle cannot contain a secret; ${advice}`
    })
  })
}

export function clearTextProblems(
  files: RecordingFiles,
  { stack, creator, notSecret }: { stack: Stack; creator: Variables; notSecret: readonly string[] },
): string[] {
  const known = new Map<string, Buffer>()
  const forbidden = new Map([[identityOf(files.realPath('.env')), 'the .env file']])
  for (const [key, { file, environment }] of Object.entries(stack.secrets)) {
    if (environment !== undefined) known.set(key, Buffer.from(creator[environment] ?? ''))
    if (file === undefined) continue
    const path = files.realPath(file)
    if (statSync(path, { throwIfNoEntry: false })?.isFile() !== true) continue
    forbidden.set(identityOf(path), `the file of the secret ${key}`)
    known.set(key, Buffer.from(localFiles.readBytes(path).toString('latin1').trim(), 'latin1'))
  }
  return [...files.read].flatMap(([name, bytes]) => {
    const role = forbidden.get(identityOf(files.realPath(name)))
    if (role !== undefined) return [`${name} is also ${role}, which is never packed`]
    if (notSecret.includes(name)) return []
    // Without its zero bytes, the ASCII in a UTF-16 file can be searched as well.
    const text = bytes.toString('latin1').replaceAll('\0', '')
    return findClearText(name, { bytes, text }, known)
      .filter(({ subject }) => !notSecret.includes(subject))
      .map(
        ({ location, problem, subject }) =>
          `${location}: ${problem}, and anyone who finds the bundle can read it; use a secret or ` +
          `a variable, or add: --not-secret ${shellWord(subject)}`,
      )
  })
}

function identityOf(path: string): string {
  return statSync(path, { throwIfNoEntry: false })?.isFile() === true ? realpathSync(path) : path
}
