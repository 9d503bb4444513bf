/** Loads the code of a runtime when it is first needed. */
import type { RuntimeClass, RuntimeContext } from './runtime-class.ts'
import type { RuntimeDefinition } from './runtime-definition.ts'

export async function openRuntime(
  definition: RuntimeDefinition,
  context: RuntimeContext,
): Promise<RuntimeClass> {
  switch (definition.kind) {
    case 'oci':
      return (await import('../oci/registered-runtime.ts')).openOciRuntime(definition, context)

    case 'containerd':
      return (await import('../containerd/containerd-executor.ts')).openContainerd(
        definition,
        context,
      )

    case 'wasm':
      return (await import('../wasm/wasm-runtime.ts')).openWasmRuntime(context)

    default:
      return definition satisfies never
  }
}
