/**
 * The changes that can be made from the dashboard, and the command that is equivalent to each. The
 * browser posts an action to the dashboard's server, which makes the same API calls as the command.
 * The browser therefore never needs a whole spec, which may contain secrets.
 */
import { shellWord } from '../../base/wording.ts'

/** `service` is the name of a service, and `node` is a node's ID or its unambiguous name. */
export type Action =
  | { readonly type: 'scale'; readonly service: string; readonly replicas: number }
  | { readonly type: 'set-image'; readonly service: string; readonly image: string }
  | { readonly type: 'restart'; readonly service: string }
  | { readonly type: 'run-job'; readonly service: string }
  | { readonly type: 'roll-back'; readonly service: string }
  | { readonly type: 'promote-update'; readonly service: string }
  | { readonly type: 'remove-service'; readonly service: string }
  | { readonly type: 'remove-stack'; readonly stack: string }
  | { readonly type: 'remove-volume'; readonly node: string; readonly volume: string }
  | {
      readonly type: 'set-availability'
      readonly node: string
      readonly availability: 'active' | 'pause' | 'drain'
    }
  | {
      readonly type: 'add-label'
      readonly node: string
      readonly key: string
      readonly value: string
    }
  | { readonly type: 'remove-label'; readonly node: string; readonly key: string }
  | { readonly type: 'promote'; readonly node: string }
  | { readonly type: 'demote'; readonly node: string }
  | { readonly type: 'revoke'; readonly node: string }

export interface ActionResult {
  /** Warnings and follow-up advice that the command would have printed. */
  readonly Notes: readonly string[]
}

/** Returns the shell command that has the same effect as `action`. */
export function commandFor(action: Action): string {
  return commandLine(argumentsFor(action))
}

/** Formats a `skein` command with arguments that may contain any characters. */
export function commandLine(words: readonly string[]): string {
  return ['skein', ...words.map(shellWord)].join(' ')
}

export function argumentsFor(action: Action): readonly string[] {
  switch (action.type) {
    case 'scale':
      return ['service', 'scale', `${action.service}=${action.replicas}`]
    case 'set-image':
      return ['service', 'update', '--image', action.image, action.service]
    case 'restart':
      return ['service', 'update', '--force', action.service]
    case 'run-job':
      return ['service', 'run', '--replace', action.service]
    case 'roll-back':
      return ['service', 'rollback', action.service]
    case 'promote-update':
      return ['service', 'promote', action.service]
    case 'remove-service':
      return ['service', 'rm', action.service]
    case 'remove-stack':
      return ['stack', 'rm', action.stack]
    case 'remove-volume':
      return ['volume', 'rm', '--node', action.node, action.volume]
    default:
      return nodeArguments(action)
  }
}

function nodeArguments(
  action: Exclude<Extract<Action, { node: string }>, { volume: string }>,
): readonly string[] {
  switch (action.type) {
    case 'set-availability':
      return ['node', 'update', '--availability', action.availability, action.node]
    case 'add-label':
      return ['node', 'update', '--label-add', `${action.key}=${action.value}`, action.node]
    case 'remove-label':
      return ['node', 'update', '--label-rm', action.key, action.node]
    case 'promote':
    case 'demote':
    case 'revoke':
      return ['node', action.type, action.node]
    default:
      return action satisfies never
  }
}
