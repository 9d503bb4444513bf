/** Reads a policy file, and inlines the key files that it names. */
import { dirname, isAbsolute, join } from 'node:path'
import { isSwarmError } from '../../../base/errors.ts'
import { lineOf, parseSource, type FileKind, type Tree } from '../../../compose/document.ts'
import { PathError, formatPath, sourceError, type Path } from '../../../compose/errors.ts'
import { readSource } from '../../../compose/source-text.ts'
import { parsePolicy } from '../document/parse-policy.ts'
import { policyDocument, type PolicyDocument } from '../document/policy-document.ts'

/** This leaves room for comments around the largest policy that the daemon stores. */
const FILE_BYTES_MAX = 1024 * 1024

const POLICY_FILE: FileKind = {
  expected: '"admission:" or "network:"',
  severalDocuments: 'a policy is one document, so merge them',
}

/**
 * Reads a file, or standard input for `-`, and returns the normalised document.
 * @throws INVALID_ARGUMENT with the file, line and reason
 */
export function readPolicyFile(path: string): PolicyDocument {
  const file = path === '-' ? 'standard input' : path
  const { tree, cleared } = parseSource(readSource(path, FILE_BYTES_MAX), file, POLICY_FILE)
  try {
    const [tagged] = cleared
    if (tagged !== undefined) throw new PathError(tagged, '!reset and !override are not supported')
    const spec = parsePolicy(toData(tree), (name, at) => readKeyFile(dirname(path), name, at))
    return policyDocument(spec)
  } catch (error) {
    if (!(error instanceof PathError)) throw error
    const subject = error.path.length === 0 ? '' : `${formatPath(error.path)}: `
    throw sourceError({ file, line: lineOf(tree, error.path) }, subject + error.message)
  }
}

function readKeyFile(directory: string, name: string, at: Path): string {
  if (name === '-') throw new PathError(at, 'a key cannot be read from standard input')
  try {
    return readSource(isAbsolute(name) ? name : join(directory, name), FILE_BYTES_MAX)
  } catch (error) {
    throw isSwarmError(error) ? new PathError(at, error.message) : error
  }
}

/** A policy has no numbers, so a name such as `007` keeps the spelling that it has in the file. */
function toData(tree: Tree): unknown {
  if (tree.kind === 'leaf') return tree.source ?? tree.text
  if (tree.kind === 'list') return tree.items.map(toData)
  return Object.fromEntries([...tree.entries].map(([key, value]) => [key, toData(value)]))
}
