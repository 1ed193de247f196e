//! Input that stops or misleads a Java controller: Quorate never sends it, and a fake peer that
//! sends it to Quorate gets an error, a closed connection or a line of the log. No state is taken over, nobody loops,
//! and whoever is not asked goes on.

mod fake;
mod fetch_answers;
mod java_habits;
mod loops;
mod mutations;
mod never_sent;
mod nodes;
mod other_answers;
mod requests;
mod tables;
