//! Jitter for the delays between tries.

use std::time::Duration;

/// Randomly shortens `delay` by up to half, so that the clients of one failed server do not
/// reconnect together.
pub fn jittered(delay: Duration) -> Duration {
    delay.mul_f64(0.5 + fastrand::f64() / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use swell_system::backoff::Backoff;

    #[test]
    fn backoff_grows_and_stays_bounded() {
        let longest = Duration::from_millis(800);
        let mut backoff = Backoff::new(Duration::from_millis(100), longest);
        let waits: Vec<_> = (0..20).map(|_| jittered(backoff.next_delay())).collect();
        assert!(waits[0] >= Duration::from_millis(50) && waits[0] <= Duration::from_millis(100));
        assert!(waits.iter().all(|wait| *wait <= longest) && waits[19] >= longest / 2);
    }
}
