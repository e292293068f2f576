require ["vacation", "reject"];

if header :is "Subject" "holiday" {
  vacation :subject "away" "Back on Monday.";
} elsif header :is "Subject" "as-marie" {
  vacation :subject "not-paul" :from "marie@example.org" "Paul is right.";
} elsif header :is "Subject" "return" {
  reject "No.";
} else {
  redirect "marie@example.org";
}
