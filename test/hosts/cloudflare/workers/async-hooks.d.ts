/** The part of the module that is used here. workerd has it, but the types of Workers do not. */
declare module 'node:async_hooks' {
  export class AsyncLocalStorage<Store> {
    run<Result>(store: Store, during: () => Result): Result;
    getStore(): Store | undefined;
  }
}
