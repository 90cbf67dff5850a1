export interface ContainerEvent {
  readonly event: unknown;
  /** Milliseconds since the Unix epoch. */
  readonly deadlineAt: number;
  /**
   * The trace value that Lambda puts into the environment. The SDK forwards it, so that Lambda can count chains of
   * invocations.
   */
  readonly trace: string;
}

export type ContainerAnswer =
  | { readonly kind: 'ready' }
  | { readonly kind: 'returned'; readonly result: unknown }
  /** All written bytes, including the prelude. */
  | { readonly kind: 'streamed'; readonly base64: string }
  | { readonly kind: 'threw'; readonly name: string; readonly message: string };
