// Runs axe, the accessibility checker, in a page.

import axe from "axe-core";

/** The serious and critical findings of the page as it is now, one line for each element. */
export async function seriousFindings(page) {
  // A script element would be refused by the content security policy.
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  const { violations } = await page.evaluate(async () => {
    // Colors are judged as they are once a dialog has faded in.
    const finite = document.getAnimations().filter(({ effect }) => Number.isFinite(effect.getComputedTiming().endTime));
    await Promise.allSettled(finite.map(({ finished }) => finished));
    return window.axe.run({ resultTypes: ["violations"], preload: false });
  });
  return violations
    .filter(({ impact }) => ["serious", "critical"].includes(impact))
    .flatMap(({ id, nodes }) =>
      nodes.map((node) => `${id}: ${node.html.slice(0, 150)} ${node.failureSummary.replace(/\s+/g, " ")}`),
    );
}
