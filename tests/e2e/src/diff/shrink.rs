//! Delta debugging: reduces a failing sequence to a minimal one that still fails. The caller
//! decides whether a sequence fails; this module knows nothing about servers.

/// The result of a sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The sequence fails within this number of items.
    Fails(usize),
    /// The sequence doesn't fail.
    Holds,
    /// Stop searching.
    Stop,
}

/// Shortens a failing sequence while it still fails. First it removes runs of items, from half of
/// the sequence down to single items. Then it replaces each item by the variants that `simpler`
/// returns.
pub(crate) fn shrink<T: Clone>(
    items: Vec<T>,
    simpler: &dyn Fn(&T) -> Vec<T>,
    verify: &mut dyn FnMut(&[T]) -> Verdict,
) -> Vec<T> {
    let mut search = Search { items, verify };
    if search.drop_runs().is_some() {
        // `None` only means that the search was stopped early.
        let _ = search.simplify(simpler);
    }
    search.items
}

struct Search<'j, T> {
    items: Vec<T>,
    verify: &'j mut dyn FnMut(&[T]) -> Verdict,
}

impl<T: Clone> Search<'_, T> {
    /// Replaces the items by `candidate` if that fails too. Returns whether it does; `None` to
    /// stop.
    fn accept(&mut self, mut candidate: Vec<T>) -> Option<bool> {
        match (self.verify)(&candidate) {
            Verdict::Fails(first) => {
                candidate.truncate(first);
                self.items = candidate;
                Some(true)
            }
            Verdict::Holds => Some(false),
            Verdict::Stop => None,
        }
    }

    fn drop_runs(&mut self) -> Option<()> {
        let mut run = self.items.len().div_ceil(2);
        while run > 0 {
            let mut at = 0;
            let mut any = false;
            while at < self.items.len() && self.items.len() > 1 {
                let end = (at + run).min(self.items.len());
                if at == 0 && end == self.items.len() {
                    break;
                }
                let mut candidate = self.items.clone();
                candidate.drain(at..end);
                if self.accept(candidate)? {
                    any = true;
                } else {
                    at = end;
                }
            }
            // Repeat with single items until none can be removed.
            run = if run == 1 && any { 1 } else { run / 2 };
        }
        Some(())
    }

    fn simplify(&mut self, simpler: &dyn Fn(&T) -> Vec<T>) -> Option<()> {
        let mut at = 0;
        while let Some(item) = self.items.get(at) {
            let mut any = false;
            for other in simpler(item) {
                let mut candidate = self.items.clone();
                candidate[at] = other;
                if self.accept(candidate)? {
                    any = true;
                    break;
                }
            }
            if !any {
                at += 1;
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nothing(_: &u32) -> Vec<u32> {
        Vec::new()
    }

    /// Fails as soon as all numbers of `wanted` have occurred in this order.
    fn needs(wanted: &[u32]) -> impl Fn(&[u32]) -> Verdict {
        move |items| {
            let mut missing = wanted.iter();
            let mut next = missing.next();
            for (at, item) in items.iter().enumerate() {
                if Some(item) == next {
                    next = missing.next();
                    if next.is_none() {
                        return Verdict::Fails(at + 1);
                    }
                }
            }
            Verdict::Holds
        }
    }

    #[test]
    fn shrinking_keeps_only_what_the_failure_needs() {
        for wanted in [
            &[999][..],
            &[0],
            &[3, 4],
            &[0, 500, 999],
            &[10, 20, 30, 40, 50],
        ] {
            let mut asked = 0;
            let verify = needs(wanted);
            let left = shrink((0..1000).collect(), &nothing, &mut |items| {
                asked += 1;
                verify(items)
            });
            assert_eq!(left, wanted);
            assert!(asked < 60 * wanted.len() + 40, "{asked} for {wanted:?}");
        }
    }

    #[test]
    fn steps_after_the_failure_are_dropped_without_a_test() {
        let mut longest = Vec::new();
        let verify = needs(&[1, 2]);
        let left = shrink((0..64).collect(), &nothing, &mut |items| {
            longest.push(items.len());
            verify(items)
        });
        assert_eq!(left, [1, 2]);
        // Without its second half the sequence fails at its third item.
        assert!(
            longest.iter().skip(2).all(|length| *length < 3),
            "{longest:?}"
        );
    }

    #[test]
    fn items_that_need_each_other_stay_together() {
        // 5 and 6 must both be there or both be missing; 9 causes the failure.
        let verify = |items: &[u32]| {
            let has = |n| items.contains(&n);
            if has(9) && has(5) == has(6) {
                Verdict::Fails(items.len())
            } else {
                Verdict::Holds
            }
        };
        let left = shrink((0..20).collect(), &nothing, &mut { verify });
        assert!(left.contains(&9) && left.len() <= 3, "{left:?}");
        assert_eq!(verify(&left), Verdict::Fails(left.len()));
    }

    #[test]
    fn items_become_simpler_once_none_can_be_left_out() {
        let verify = |items: &[u32]| match items {
            [a, ..] if *a >= 40 => Verdict::Fails(1),
            _ => Verdict::Holds,
        };
        let halves = |n: &u32| vec![n / 2, n - 1];
        assert_eq!(shrink(vec![200, 7], &halves, &mut { verify }), [40]);
    }

    #[test]
    fn the_best_result_so_far_is_returned_at_the_limit() {
        let verify = needs(&[90]);
        let mut asked = 0;
        let left = shrink((0..100).collect(), &nothing, &mut |items| {
            asked += 1;
            if asked > 3 {
                Verdict::Stop
            } else {
                verify(items)
            }
        });
        assert!(left.len() < 100 && left.contains(&90), "{left:?}");
    }
}
