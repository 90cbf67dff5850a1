import { useBoard } from '../hooks.ts';
import { Icon } from './icon.tsx';
import { Button } from './parts.tsx';

/** A filter that a person keeps in the side bar. */
interface Pin {
  readonly name: string;
  readonly to: string;
}

/** One more pin replaces the oldest. */
const MAX_PINS = 12;

/** Returns the pins, and a function that adds or removes one. */
export function usePins(): readonly [readonly Pin[], (pin: Pin) => void] {
  const { pins } = useBoard();
  const all = new URLSearchParams(pins.value);
  const toggle = ({ name, to }: Pin): void => {
    if (all.has(to)) all.delete(to);
    else all.set(to, name);
    pins.value = new URLSearchParams([...all].slice(-MAX_PINS)).toString();
  };
  return [[...all].map(([to, name]) => ({ to, name })), toggle];
}

export function PinButton(pin: Pin) {
  const [pins, toggle] = usePins();
  return (
    <Button class="plain" onClick={() => toggle(pin)}>
      <Icon name="pin" />
      {pins.some(({ to }) => to === pin.to) ? 'Unpin' : 'Pin'}
    </Button>
  );
}
