/**
 * The demo's story as shown in the web UI: a few sentences, each added when its event happens. The terminal shows all
 * events.
 */
import type { Story } from '../../report/admin/overview/model.ts';

export class Chapters {
  story: Story;

  constructor(program: string) {
    this.story = {
      title: 'Demo: two simulated Tempo clusters and a reused IP address',
      steps: [],
      ended: false,
      program,
    };
  }

  /** A chapter with a command asks the user to run it, and is removed when the next chapter is added. */
  add(text: string, command?: string): void {
    const step = { at: new Date().toISOString(), text, ...(command === undefined ? {} : { command }) };
    const kept = this.story.steps.filter((earlier) => earlier.command === undefined);
    this.story = { ...this.story, steps: [...kept, step], ended: false };
  }

  end(text: string, command?: string): void {
    this.add(text, command);
    this.story = { ...this.story, ended: true };
  }

  setRepairs(repairs: NonNullable<Story['repairs']>): void {
    this.story = { ...this.story, repairs };
  }
}
